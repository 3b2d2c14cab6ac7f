#!/usr/bin/env python3
"""Prints a CycloneDX bill of materials for the crates that cargo links into these packages on this machine.

deploy/packages/sbom.py PACKAGE...
"""

import json
import re
import subprocess
import sys

LINE = re.compile(r"(?P<depth>\d+)(?P<name>\S+) v(?P<version>[^ |]+).*\|(?P<license>.*?)( \(\*\))?")


def main(packages: list[str]) -> None:
    components: dict[str, dict[str, object]] = {}
    dependencies: dict[str, set[str]] = {"ringhold": set()}
    # Each package is built separately, with its own features.
    for package in packages:
        options = ["--locked", "--edges", "normal,no-proc-macro", "--prefix", "depth", "--format", "{p}|{l}"]
        tree = subprocess.check_output(["cargo", "tree", "--quiet", "--color", "never", "-p", package, *options])
        parents = ["ringhold"]
        for line in tree.decode().splitlines():
            if not (crate := LINE.fullmatch(line)):
                sys.exit(f"deploy/packages/sbom.py: cannot parse this line of `cargo tree`: {line}")
            url = f"pkg:cargo/{crate['name']}@{crate['version'].replace('+', '%2B')}"
            components[url] = {"type": "library", "bom-ref": url, "purl": url}
            components[url] |= {"name": crate["name"], "version": crate["version"]}
            if crate["license"]:
                # Old manifests write `MIT/Apache-2.0`.
                components[url]["licenses"] = [{"expression": re.sub(" ?/ ?", " OR ", crate["license"])}]
            parents[int(crate["depth"]) + 1 :] = [url]
            dependencies[parents[-2]].add(url)
            dependencies.setdefault(url, set())
    version = components[min(dependencies["ringhold"])]["version"]
    bom = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": {"type": "library", "bom-ref": "ringhold", "name": "ringhold", "version": version}},
        "components": [components[url] for url in sorted(components)],
        "dependencies": [{"ref": url, "dependsOn": sorted(used)} for url, used in sorted(dependencies.items())],
    }
    print(json.dumps(bom, indent=1))


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    main(sys.argv[1:])
