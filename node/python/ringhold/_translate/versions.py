"""The layouts that a class has had, so that nodes can convert its stored actors.

A node converts by names, as `kernels/actor/src/schema/carry.rs` does. This module refuses what that would lose, in
Python's terms, and writes each earlier layout as a retired former version. Layouts are plain data, for JSON.
"""

from __future__ import annotations

import enum
import inspect
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NotRequired, TypedDict

from .._schema import types as t
from .._schema.source import Unsupported, blamed_on
from . import declarations

if TYPE_CHECKING:
    from .program import Module


class Shape(TypedDict):
    """What decides whether the values of one type fit into another."""

    name: str
    kind: str
    not_zero: str
    """Why a new field of this shape cannot start as zero, or else empty."""
    limits: NotRequired[list[int]]
    """The least and the greatest number, or length."""
    parts: dict[str, Shape]


class Variant(TypedDict):
    method: str
    timer: str
    is_delayed: bool
    fields: Shape


class Layout(TypedDict):
    version: int
    key: Shape
    state: Shape
    messages: dict[str, Variant]
    rust: list[str]
    """The items of its former version. Equal items mean an equal layout."""


class Pending(enum.Enum):
    """The messages that the nodes may still hold."""

    NONE = enum.auto()
    DELAYED = enum.auto()
    ANY = enum.auto()


@dataclass(frozen=True)
class History:
    layouts: Mapping[str, list[Layout]] = field(default_factory=dict)
    """The layouts of each actor type, oldest first."""
    pending: Pending = Pending.NONE

    def waiting(self, name: str) -> dict[str, Variant]:
        """Returns the variants of an actor type that pending messages may have."""
        messages = self.layouts[name][-1]["messages"] if name in self.layouts else {}
        is_delayed = self.pending is Pending.DELAYED
        return {n: v for n, v in messages.items() if self.pending is Pending.ANY or (is_delayed and v["is_delayed"])}


def updated(module: Module, history: History) -> list[Layout]:
    """Returns the layouts of a class, ending with its present one. Raises if that would lose data."""
    waiting = history.waiting(module.actor.name)
    was_delayed = {name for name, each in waiting.items() if each["is_delayed"]}
    now, earlier = _layout(module, module.delayed | was_delayed), history.layouts.get(module.actor.name, [])
    if earlier:
        _check_state(module.cls, earlier[-1], now)
        _check_messages(module.cls, waiting, now, history.pending)
        now["version"] = earlier[-1]["version"] + (earlier[-1]["rust"] != now["rust"])
    # A node cannot tell equal layouts apart, and needs no conversion between them.
    first, *later = [*(each for each in earlier if each["rust"] != now["rust"]), now]
    layouts = [first]
    for each in later:
        layouts += _barrier(layouts[-1], each)
        layouts.append({**each, "version": max(each["version"], layouts[-1]["version"] + 1)})
    return layouts


def _barrier(was: Layout, now: Layout) -> list[Layout]:
    """Returns a version to put between two, if a message gains a field that must not be zero.

    That version lacks the message, so nodes refuse to convert it for dead letters and for old clients.
    """
    later = now["messages"]
    barred = {
        name
        for name, each in was["messages"].items()
        if name in later and _gains_nonzero(each["fields"], later[name]["fields"])
    }
    if not barred:
        return []
    version, rust = was["version"] + 1, was["rust"]
    first = rust.index("pub enum Message {") + 1
    kept = [line for name, line in zip(was["messages"], rust[first:], strict=False) if name not in barred]
    # The added variant makes the layout unique. No method has such a name.
    rust = [*rust[:first], *kept, f"Version_{version},", *rust[first + len(was["messages"]) :]]
    messages = {name: each for name, each in was["messages"].items() if name not in barred}
    return [{**was, "version": version, "messages": messages, "rust": rust}]


def _gains_nonzero(was: Shape, now: Shape) -> bool:
    return any(
        _gains_nonzero(was["parts"][name], part) if name in was["parts"] else part["not_zero"]
        for name, part in now["parts"].items()
    )


def former_versions(layouts: list[Layout]) -> list[str]:
    return [
        line
        for each in layouts[:-1]
        for line in ("", "#[retired]", f"pub mod v{each['version']} {{", *each["rust"], "}")
    ]


def _layout(module: Module, delayed: set[str]) -> Layout:
    actor, variants = module.actor, module.variants()
    fields = [*actor.state, *(each for variant in variants for each in variant.fields)]
    fields += [each for reply in actor.replies.values() for each in t.variant_fields(reply)]
    used = {part.rust: part for _, of in fields for part in of.walk() if isinstance(part, t.Named | t.Union)}
    rust = [f"pub type Key = {actor.key.rust};", *declarations.struct("State", _plain(actor.state))]
    rust += ["pub enum Message {", *(declarations.variant(each.name, _plain(each.fields)) for each in variants), "}"]
    rust += declarations.enum("Reply", actor.replies.values())
    rust += [line for name in sorted(used) for line in declarations.value_type(used[name])]
    messages: dict[str, Variant] = {
        each.name: {
            "method": each.message.name,
            "timer": each.timer,
            "is_delayed": each.name in delayed,
            "fields": _fields_shape(each.fields, each.message.signature.bindable),
        }
        for each in variants
    }
    state = _fields_shape(actor.state)
    return {"version": 1, "key": _shape(actor.key), "state": state, "messages": messages, "rust": rust}


def _plain(fields: t.Fields) -> t.Fields:
    """Replaces askers by ids, which have the same layout and need no other module."""
    return tuple((name, t.Simple(object, re.sub(r"(\w+::)?\bAsker\b", "ActorId", of.rust), "")) for name, of in fields)


def _fields_shape(fields: t.Fields, form: inspect.Signature | None = None) -> Shape:
    """`form` has the defaults of the fields."""
    parts = {name: _shape(of) for name, of in fields}
    for name, of in fields:
        if form and name in form.parameters and not parts[name]["not_zero"]:
            if (default := form.parameters[name].default) is not inspect.Parameter.empty and default != of.zero():
                parts[name]["not_zero"] = "would be zero instead of its default"
    return {"name": "", "kind": "fields", "not_zero": "", "parts": parts}


def _member_shape(member: t.Type) -> Shape:
    form = inspect.signature(member.cls) if isinstance(member, t.Record) else None
    return _fields_shape(t.variant_fields(member), form)


def _shape(of: t.Type) -> Shape:
    shape: Shape = {"name": str(of), "kind": of.python.__name__, "not_zero": _why_not_zero(of), "parts": {}}
    match of:
        case t.Int():
            shape["limits"] = [of.range.start, of.range.stop - 1]
        case t.Text(size):
            shape["limits"] = [0, size]
        case t.Container(item, size):
            shape["limits"] = [size if isinstance(of, t.List) else 0, size]
            shape["parts"] = {"[…]": _shape(item)} | ({"keys()": _shape(of.key)} if isinstance(of, t.Dict) else {})
        case t.Option(inner):
            shape["kind"], shape["parts"] = "option", {"": _shape(inner)}
        case t.Tuple(items):
            shape["parts"] = {f"[{at}]": _shape(item) for at, item in enumerate(items)}
        case t.Record(_, fields) if fields:
            shape["kind"], shape["parts"] = "fields", _member_shape(of)["parts"]
        case t.Enum(cls):
            shape["kind"], shape["parts"] = "variants", {member.name: _fields_shape(()) for member in cls}
        case t.Record() | t.Union():
            shape["kind"] = "variants"
            shape["parts"] = {member.label: _member_shape(member) for member in of.members}
    return shape


def _why_not_zero(of: t.Type) -> str:
    try:
        (of.item if isinstance(of, t.List) else of).zero()
    except Unsupported:
        return "has no initial value without `| None`"
    return ""


def _lost(was: Shape, now: Shape, path: str) -> str | None:
    """Describes the first part of a value that the new type cannot hold."""
    (low, high), (least, most) = was.get("limits", (0, 0)), now.get("limits", (0, 0))
    if was["kind"] != now["kind"] or low < least or high > most:
        return f"`{path}` was `{was['name']}`, and is now `{now['name']}`"
    for name in {**was["parts"], **now["parts"]}:
        inner = f"{path}{'.' * name[:1].isidentifier()}{name}"
        if name not in now["parts"]:
            return f"`{inner}` is gone"
        if name not in was["parts"] and (why := now["parts"][name]["not_zero"]):
            return f"the new `{inner}` {why}"
        if name in was["parts"] and (lost := _lost(was["parts"][name], now["parts"][name], inner)):
            return lost
    return None


def _check_state(cls: type, was: Layout, now: Layout) -> None:
    if lost := _lost(was["key"], now["key"], "key") or _lost(was["state"], now["state"], "self"):
        with blamed_on(cls, re.findall(r"\w+", lost.partition("`")[2].removeprefix("self."))[0]):
            raise Unsupported(
                f"cannot keep the actors of `{cls.__name__}`, because {lost}: undo that and add another attribute, "
                "or start a new cluster with other data"
            )


def _by(variant: Variant) -> str:
    return f", or its timer `{variant['timer']}` is" if variant["timer"] else ""


def _check_messages(cls: type, waiting: dict[str, Variant], now: Layout, pending: Pending) -> None:
    for name, was in waiting.items():
        method, found = was["method"], now["messages"].get(name)
        lost = _lost(was["fields"], found["fields"], method) if found else f"it is gone{_by(was)}"
        if lost:
            until = (
                "no timers are pending, including cancelled ones"
                if pending is Pending.DELAYED
                else "the cluster runs and has settled"
            )
            with blamed_on(cls, method):
                raise Unsupported(
                    f"cannot keep the pending messages to `{cls.__name__}.{method}`, because {lost}: undo that, "
                    f"and deploy it when {until}"
                )
