"""Checks an installation that has the wheel and nothing else. It runs without pytest."""

import importlib.util
from pathlib import Path

import ringhold

assert importlib.util.find_spec("numpy") is None, "this environment is not empty"
package = Path(ringhold.__file__).parent
assert (package / "py.typed").exists() and (package / "_native.pyi").exists()

with ringhold.start() as cluster:
    assert cluster.binary == package / "bin" / "ringhold"
    counter = cluster.actors("counter")
    counter["visits"].tell("Add", amount=2)
    assert counter["visits"].ask("Add", amount=3).count == 5
print("the wheel works without other packages")
