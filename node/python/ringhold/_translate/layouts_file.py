"""Imports `python-layouts.json`, in which release b5156826 kept the layouts of a data directory's classes.

The first start declares them as former versions. From then on, the cluster keeps them with its program.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, TypedDict

from .._schema import types as t
from .._schema.source import Unsupported, blamed_on
from ..errors import Error
from . import declarations, required

if TYPE_CHECKING:
    from .program import Module

NAME = "python-layouts.json"
_FORMAT = 1
# The parts of a shape that a path passes over: the value of an option, and the items and keys of a collection.
_UNNAMED = ("", "[…]", "keys()")


class Shape(TypedDict):
    name: str
    kind: str
    parts: dict[str, Shape]


class Variant(TypedDict):
    fields: Shape


class Layout(TypedDict):
    version: int
    key: Shape
    state: Shape
    messages: dict[str, Variant]
    rust: list[str]
    """The items of its former version. Equal items mean an equal layout."""


def read(data_dir: Path) -> dict[str, list[Layout]]:
    """Returns the layouts of each actor type, oldest first."""
    file = data_dir / NAME
    try:
        stored = json.loads(file.read_bytes())
        if stored["format"] != _FORMAT:
            raise Error(f"cannot read {file}, which has format {stored['format']}: use the release that wrote it")
        if stored["crc32"] != zlib.crc32(json.dumps(stored["types"]).encode()):
            raise ValueError
        return dict(stored["types"])
    except (FileNotFoundError, NotADirectoryError):
        return {}
    except OSError as error:
        raise Error(f"cannot read {file}: {error.strerror}") from None
    except (ValueError, LookupError, TypeError):
        raise Error(f"{file} is damaged: restore it, or remove it and start with the classes that ran last") from None


def declare(module: Module, layouts: list[Layout]) -> tuple[int, list[str]]:
    """Returns the version of a class, and the lines of its former versions."""
    if not layouts:
        return 1, []
    last, items = layouts[-1], _items(module)
    _check_state(module, last)
    # A node cannot tell equal layouts apart, and needs no conversion between them.
    versions = [(each["version"], each["rust"]) for each in layouts if each["rust"] != items]
    lines = [line for number, rust in versions for line in ("", "#[retired]", f"pub mod v{number} {{", *rust, "}")]
    return last["version"] + (last["rust"] != items), lines


def _check_state(module: Module, last: Layout) -> None:
    """Refuses the losses that a node accepts in a declared version."""
    with blamed_on(module.cls):
        if last["key"]["kind"] != module.actor.key.python.__name__:
            raise Unsupported(f"cannot keep the stored actors, because `key` was `{last['key']['name']}`: undo that")
        if gained := _gained(module, last["state"]["parts"]):
            raise Unsupported(f"cannot keep the stored actors, because `{gained[0]}` has no default: give it one")


def _gained(module: Module, parts: dict[str, Shape]) -> list[str]:
    """Returns the required fields that are added within these attributes."""
    had = set(_paths(parts, ""))
    return [path for path in required.paths(module.actor.state) if path not in had and path.rpartition(".")[0] in had]


def _paths(parts: dict[str, Shape], parent: str) -> Iterator[str]:
    for name, part in parts.items():
        path = parent if name in _UNNAMED else f"{parent}.{name.strip('[]')}".removeprefix(".")
        yield path
        yield from _paths(part["parts"], path)


def _items(module: Module) -> list[str]:
    """Returns the declarations of a layout. Defaults are no part of it."""
    actor, variants = module.actor, module.variants()
    fields = [*actor.state, *(each for variant in variants for each in variant.fields)]
    fields += [each for reply in module.replies.values() for each in t.variant_fields(reply)]
    used = {part.rust: part for _, of in fields for part in of.walk() if isinstance(part, t.Named | t.Union)}
    rust = [f"pub type Key = {actor.key.rust};", *declarations.struct("State", _plain(actor.state), {})]
    rust += ["pub enum Message {", *(declarations.variant(it.name, _plain(it.fields), {}) for it in variants), "}"]
    rust += declarations.enum("Reply", module.replies, has_defaults=False)
    rust += [line for name in sorted(used) for line in declarations.value_type(used[name], has_defaults=False)]
    return rust


def _plain(fields: t.Fields) -> t.Fields:
    return tuple((name, _without_askers(of)) for name, of in fields)


def _without_askers(of: t.Type) -> t.Type:
    """Replaces askers by ids, which have the same layout and need no other module. A declared type keeps its name."""
    if isinstance(of, t.Asker):
        return t.Simple(object, "ActorId", "")
    return of if isinstance(of, t.Named | t.Union) else of.with_parts([_without_askers(part) for part in of.parts])
