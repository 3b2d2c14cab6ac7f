"""Checks that a node chooses among NVIDIA's real compilers, and compiles its ring kernel with each. The driver is fake.

Usage: nvrtc_releases.py RINGHOLD DIRECTORY_12_4 DIRECTORY_12_9 DIRECTORY_13_0, each from `pip install --target`.
"""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

DRIVER = Path(__file__).resolve().parents[1] / "kernels/tests/fake/cuda.c"


def machine(folder, driver, *packages):
    """Returns the environment of a machine with an H100, a driver for this CUDA version, and these packages."""
    options = ["-shared", "-fPIC", "-DCOUNT=1", f"-DVERSION={driver}"]
    subprocess.run(["cc", *options, "-o", folder / "libcuda.so.1", DRIVER], check=True)
    return {"LD_LIBRARY_PATH": str(folder), "PYTHONPATH": os.pathsep.join(packages)}


def chosen(ringhold, folder, environment):
    """Returns the version of the compiler with which the GPU is usable."""
    output = subprocess.check_output([ringhold, "devices", "--json"], env=environment, cwd=folder)
    found = json.loads(output)["machine"]
    assert found["gpus"][0]["usable"], found
    return "{major}.{minor}".format(**found["compiler"]["version"])


def compiles(ringhold, folder, environment, settings=""):
    """Starts a node, and waits until it has compiled its kernel or has failed to."""
    (folder / "node.toml").write_text(f"{settings}[[devices]]\nfallback = 'none'\n")
    command = [ringhold, "node", "start", "--config", "node.toml", "--listen", "127.0.0.1:0"]
    with subprocess.Popen(command, env=environment, cwd=folder, stderr=subprocess.PIPE, text=True) as node:
        try:
            for line in node.stderr:
                if "ring kernel for sm_90 compiled" in line:
                    return
                assert " ERROR " not in line and " listens on " not in line, line
            raise AssertionError("the node has exited")
        finally:
            node.kill()


def main(ringhold, *packages):
    for version, directory in zip(["12.4", "12.9", "13.0"], packages, strict=True):
        with tempfile.TemporaryDirectory() as name:
            folder = Path(name)
            environment = machine(folder, 13000, directory)
            assert chosen(ringhold, folder, environment) == version
            compiles(ringhold, folder, environment)
            print(f"NVRTC {version} has compiled the ring kernel")
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "lib64").symlink_to(Path(packages[2]) / "nvidia/cu13/lib")
        for driver, version in [(13000, "13.0"), (12040, "12.9")]:
            environment = {**machine(folder, driver, packages[1]), "CUDA_HOME": name}
            assert chosen(ringhold, folder, environment) == version


if __name__ == "__main__":
    main(*sys.argv[1:])
