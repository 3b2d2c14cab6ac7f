#!/usr/bin/env python3
"""Checks the links of the built manual, and the references to it from the rest of the repository.

Usage: .ci/links.py BOOK, where BOOK is the output directory of `mdbook build docs`. External URLs are not fetched.
"""

import html
import re
import subprocess
import sys
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from urllib.parse import unquote, urlsplit

ROOT = Path(__file__).resolve().parents[1]
DOCS = ROOT / "docs"


@cache
def anchors(page: Path) -> set[str]:
    return set(re.findall(r'\bid="([^"]+)"', page.read_text()))


def exists(target: Path, anchor: str) -> bool:
    return target.exists() and (not anchor or target.suffix != ".html" or anchor in anchors(target))


def built(book: Path, source: Path) -> Path:
    """Returns the built page for a source of the manual. Any other path is returned unchanged."""
    if source.is_relative_to(DOCS) and source.suffix == ".md":
        return book / source.relative_to(DOCS).with_suffix(".html")
    return source


def broken_in_book(book: Path) -> Iterator[str]:
    for source in sorted(DOCS.rglob("*.md")):
        if source.name == "SUMMARY.md":
            continue
        page = built(book, source)
        if not page.exists():
            yield f"{source.relative_to(ROOT)}: missing from SUMMARY.md"
            continue
        content = page.read_text().partition("<main>")[2].partition("</main>")[0]
        for link in re.findall(r'\b(?:href|src)="([^"]+)"', content):
            url = urlsplit(html.unescape(link))
            target = (page.parent / unquote(url.path)).resolve() if url.path else page
            if not url.scheme and not (target.is_relative_to(book) and exists(target, unquote(url.fragment))):
                yield f"{source.relative_to(ROOT)}: {link}"


def broken_in_repository(book: Path) -> Iterator[str]:
    """Covers the paths that programs, alerts and comments name, and the links of other Markdown files."""

    def grep(pattern: str, *paths: str) -> Iterator[list[str]]:
        command = ["git", "grep", "-IoE", pattern, "--", *paths, ":!docs"]
        found = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout
        return (line.split(":", 1) for line in found.splitlines())

    for file, link in grep(r"docs/[a-z/-]+\.md(#[a-z0-9-]+)?", "."):
        path, _, anchor = link.partition("#")
        if not exists(built(book, ROOT / path), anchor):
            yield f"{file}: {link}"
    for file, link in grep(r"\]\([^)#]+(#[^)]*)?\)", "*.md"):
        url = urlsplit(link[2:-1])
        if not url.scheme and not exists(built(book, ((ROOT / file).parent / url.path).resolve()), url.fragment):
            yield f"{file}: {link[2:-1]}"


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    book = Path(sys.argv[1]).resolve()
    if broken := [*broken_in_book(book), *broken_in_repository(book)]:
        sys.exit("\n".join(["broken links:", *dict.fromkeys(broken)]))


if __name__ == "__main__":
    main()
