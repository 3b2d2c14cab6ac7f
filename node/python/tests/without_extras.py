"""Checks an installation that has the wheel and nothing else. It runs without pytest."""

import importlib.metadata
import importlib.util
from pathlib import Path

import ringhold

assert importlib.util.find_spec("numpy") is None, "this environment is not empty"
package = Path(ringhold.__file__).parent
assert (package / "py.typed").exists() and (package / "_native.pyi").exists()

[sbom] = [file.read_text() for file in importlib.metadata.files("ringhold") if "sboms" in file.parts]
assert "pkg:cargo/hyper@" in sbom and "pkg:cargo/pyo3@" in sbom and "file:" not in sbom
assert "ringhold.start()" in importlib.metadata.metadata("ringhold")["Description"]

with ringhold.start() as cluster:
    assert cluster.binary == package / "bin" / "ringhold"
    counter = cluster.actors("counter")
    counter["visits"].tell("Add", amount=2)
    assert counter["visits"].ask("Add", amount=3).count == 5
print("the wheel works without other packages")
