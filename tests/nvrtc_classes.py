"""Checks that NVIDIA's compiler accepts the classes of everyday Python, and prints its time. The driver is fake.

Usage: nvrtc_classes.py RINGHOLD DIRECTORY, which has NVRTC from `pip install --target`.
"""

import sys
import tempfile
import time
from pathlib import Path

from nvrtc_releases import compiles, machine

from ringhold._translate import translate

sys.path.append(str(Path(__file__).resolve().parents[1] / "node/python/tests"))

from test_everyday_on_gpus import GROUPS


def main(ringhold, package):
    for group, classes in GROUPS.items():
        with tempfile.TemporaryDirectory() as name:
            folder, started = Path(name), time.monotonic()
            (folder / "actors.rs").write_text(translate(classes).text)
            settings = "[actors]\nsource = 'actors.rs'\n"
            compiles(ringhold, folder, machine(folder, 13000, package), settings)
            print(f"NVRTC has compiled the group {group} in {time.monotonic() - started:.0f} s", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
