"""Writes the translation of classes to a file, for `start`, for deploys and for the command `ringhold translate`."""

import argparse
import collections
import importlib.util
import inspect
import json
import os
import subprocess
import sys
import traceback
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from . import _binary
from ._schema.classes import is_actor_class, own_members, type_name
from ._schema.source import Location, TooLarge, find_member
from ._translate import HEADER, SOURCE_BYTES_MAX, Translation, translate
from .errors import Error, SourceError

# See docs/limits.md.
_REPLY_BYTES_MAX = 1_000_000


def write(translation: Translation, path: Path, binary: Path) -> None:
    """Writes and checks the file."""
    if (size := len(translation.text.encode())) > SOURCE_BYTES_MAX:
        raise TooLarge(
            f"the classes become {size:,} bytes of Rust, but the limit is {SOURCE_BYTES_MAX:,}: deploy fewer, or "
            "declare the types and sizes of helpers that are called often, so that they are not copied into each caller"
        ).at(_longest_line(translation))
    path.write_text(translation.text, "utf-8")
    result = _check(path, binary)
    if failure := result.get("error"):
        problem = next(iter(failure.get("problems", ())), {"line": 1, "message": failure["message"]})
        origin, text = translation.origins[problem["line"] - 1], f"cannot compile this actor: {problem['message']}"
        location = find_member(origin) if isinstance(origin, type) else origin
        error = location.error(text) if location else SourceError(text)
        error.code = failure.get("code", error.code)
        raise error
    _check_replies(result["actors"])


def _longest_line(translation: Translation) -> Location | None:
    """Returns the line of Python that becomes the most Rust."""
    sizes = collections.Counter[Location]()
    for origin, line in zip(translation.origins, translation.text.split("\n"), strict=False):
        if isinstance(origin, Location):
            sizes[origin] += len(line)
    return max(sizes, key=sizes.__getitem__, default=None)


def read(path: Path) -> str:
    try:
        return path.read_bytes().decode()
    except (OSError, ValueError) as cause:
        error = Error(f"cannot read {path}: {getattr(cause, 'strerror', cause)}")
        error.code = "invalid_argument"
        raise error from None


def message_names(schemas: Iterable[Any]) -> dict[str, list[str]]:
    """Returns the names of the messages of each type, from their schemas in JSON."""
    return {each["name"]: [variant["name"] for variant in each["message"]["Enum"]["variants"]] for each in schemas}


def report(error: Exception, is_json: bool) -> int:
    """Prints the error of a command, and returns its exit code."""
    if is_json:
        code = getattr(error, "code", None) or "invalid_argument"
        print(json.dumps({"error": {"code": code, "message": str(error)}}))
    print(f"error: {error}", file=sys.stderr)
    return 2


def _check(path: Path, binary: Path) -> Any:
    done = subprocess.run([binary, "check", "--json", path], stdin=subprocess.DEVNULL, capture_output=True, check=False)
    try:
        return json.loads(done.stdout)
    except ValueError:
        raise Error(f"cannot check the translation with `{binary}`: {done.stderr.decode(errors='replace')}") from None


def _check_replies(actors: list[Any]) -> None:
    """Refuses large replies, which the checker accepts."""
    size, name = max((each["reply_bytes"], each["name"]) for each in actors)
    if size > _REPLY_BYTES_MAX:
        raise SourceError(
            f"a reply of `{name}` has {size:,} bytes, and the limit is {_REPLY_BYTES_MAX:,}: "
            "send less, or let clients read the attribute"
        )


def main(argv: Sequence[str]) -> int:
    """Runs the command with all arguments but `translate`, and returns its exit code."""
    arguments = _parser().parse_args(argv)
    output = arguments.output or arguments.file.with_suffix(".rs")
    try:
        translation = translate(classes_of(arguments.file))
        _replace(output, translation)
    except (Error, OSError) as error:
        return report(error, arguments.json)
    names = sorted(map(type_name, translation.sites))
    if arguments.json:
        print(json.dumps({"file": str(output), "actors": names}))
    else:
        print(f"wrote {output}, with the actor types {', '.join(names)}")
    return 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="ringhold translate",
        description="Imports a file of Python, and writes its classes of actors as Rust, for `node start --actors`.",
    )
    parser.add_argument("file", type=Path, metavar="FILE")
    parser.add_argument("-o", "--output", type=Path, help="the file to write (default: FILE, ending in .rs)")
    parser.add_argument("--json", action="store_true", help="print the result as JSON")
    # Every command of the binary accepts it.
    parser.add_argument("-v", "--verbose", action="count", help=argparse.SUPPRESS)
    return parser


def classes_of(file: Path) -> list[type]:
    """Imports the file, and returns its public classes that have messages, imported ones included."""
    name = file.stem
    # Annotations are evaluated in the module of their class, so it must not take the name of another.
    while name in sys.modules or name in sys.stdlib_module_names:
        name += "_"
    spec = importlib.util.spec_from_file_location(name, file)
    if not (file.is_file() and spec and spec.loader):
        raise Error(f"cannot import {file}: name an existing file that ends in .py")
    module = importlib.util.module_from_spec(spec)
    sys.modules[name] = module
    # As for a script, the file's directory comes first, unless the file would then hide a standard module.
    directory = str(file.absolute().parent)
    sys.path.insert(len(sys.path) if file.stem in sys.stdlib_module_names else 0, directory)
    try:
        spec.loader.exec_module(module)
    except (Exception, SystemExit) as error:
        lines = traceback.format_exception(error)
        raise SourceError(
            f"cannot import {file}:\n{''.join(x for x in lines[2:] if '<frozen ' not in x)}".rstrip()
        ) from None
    public = [value for name, value in vars(module).items() if not name.startswith("_") and is_actor_class(value)]
    if not (classes := [cls for cls in public if _has_messages(cls)]):
        raise SourceError(f"{file} has no actors: derive a class from `ringhold.Actor`, and give it a public method")
    return classes


def _has_messages(cls: type) -> bool:
    return any(inspect.isfunction(member) and not name.startswith("_") for name, member in own_members(cls).items())


def _replace(output: Path, translation: Translation) -> None:
    """Replaces only an earlier translation, and only with a valid one."""
    if output.exists() and not (output.is_file() and output.read_bytes().startswith(HEADER.encode())):
        raise Error(f"cannot write {output}: it exists, and is no translation. Choose another name with --output")
    draft = output.with_name(f".{output.name}.{os.getpid()}")
    try:
        write(translation, draft, _binary.find())
        draft.replace(output)
    except OSError as error:
        raise Error(f"cannot write {output}: {error.strerror}") from None
    finally:
        draft.unlink(missing_ok=True)
