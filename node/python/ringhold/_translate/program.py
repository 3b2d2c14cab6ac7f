"""Assembles the Rust file: a shared module with the records and enums, and a module for each class."""

from __future__ import annotations

import inspect
import os
import re
from collections.abc import Iterable
from dataclasses import dataclass
from types import FunctionType
from typing import TypeVar

from .._schema import types as t
from .._schema.classes import Message, describe, read_signature
from .._schema.source import Location, Unsupported, blamed, blamed_on, location_of
from ..errors import SourceError
from . import numbers, statements
from .code import Code, Names, Site, Value, plain
from .statements import Function
from .values import by_case, literal, variant

_T = TypeVar("_T", bound=t.Type)

_SHARED = "values"
_TAKEN_MODULES = t.KEYWORDS | t.UNUSABLE | {_SHARED, "ringhold", "std", "core", "main", "bool", "char", "str"}
HEADER = "// Translated from Python by `ringhold translate`. Edit the Python, and translate it again."
_LINTS = "#[allow(warnings, clippy::all)]"
_QUOTED_MAX = 100

Origin = Location | type | None
"""The source of a line of Rust: a line of Python, or a whole class."""


@dataclass(frozen=True)
class Translation:
    text: str
    origins: list[Origin]
    sites: dict[type, list[Site]]
    """The places where each class can fault. It includes the classes that the given ones send to."""


def translate(classes: Iterable[type]) -> Translation:
    """Translates classes of actors, and all that they send to. Raises `SourceError`."""
    program = _Program()
    try:
        for cls in classes:
            program.module(cls)
        while waiting := [module for module in program.modules.values() if not module.functions]:
            waiting[0].translate()
        return program.finish()
    except SourceError as error:
        # The frames of the translator would only hide the user's line.
        raise error.with_traceback(None) from None
    except Unsupported as error:
        raise SourceError(str(error)) from None
    except RecursionError:
        raise SourceError("an expression or a chain of calls is nested too deeply: split it") from None


class _Program:
    def __init__(self) -> None:
        self.modules: dict[str, Module] = {}
        self._types: dict[str, t.Type] = {}

    def module(self, cls: type) -> Module:
        name = describe(cls).name
        if name not in self.modules:
            self.modules[name] = Module(self, cls)
        if self.modules[name].cls is not cls:
            with blamed_on(cls):
                raise Unsupported(f"two classes are the actor type `{name}`: rename one, or run both definitions again")
        return self.modules[name]

    def declare(self, of: t.Type) -> None:
        for part in of.walk():
            if isinstance(part, t.Named | t.Union) and self._types.setdefault(part.rust, part) != part:
                raise Unsupported(
                    f"two different types are named `{part}`: rename one, or run the cells that use it again"
                )

    def finish(self) -> Translation:
        modules = [self.modules[name] for name in sorted(self.modules)]
        actors = [line for module in modules for line in module.lines()]
        shared = [line for name in sorted(self._types) for line in _declaration(self._types[name])]
        code = "\n".join(text for text, _ in actors)
        for name, helper in numbers.HELPERS.items():
            if f"{name}(" in code:
                code += helper
                shared += [line.strip() for line in helper.strip().splitlines()]
        head = [HEADER, "", "#[ringhold::shared]", _LINTS, f"pub mod {_SHARED} {{", *shared, "}"]
        lines = [*((text, None) for text in head), *actors]
        text = "\n".join(_indented(text for text, _ in lines)) + "\n"
        return Translation(text, [origin for _, origin in lines], {each.cls: list(each.sites) for each in modules})


class Module:
    """The translation of one class."""

    def __init__(self, program: _Program, cls: type) -> None:
        self.cls, self.actor = cls, describe(cls)
        is_taken = self.actor.name in _TAKEN_MODULES or re.fullmatch(r"[iuf]\d+", self.actor.name)
        self.name = f"{self.actor.name}_actor" if is_taken else self.actor.name
        self.sites: dict[Site, None] = {}
        self.functions: dict[tuple[FunctionType, t.Type | bool], Function | None] = {}
        """`None` marks a function that is being translated."""
        self._program = program
        self._names = Names()
        self._receivers: set[str] = set()
        self._constants: dict[str, str] = {}
        self._timed: dict[str, tuple[Message, str]] = {}

    def translate(self) -> None:
        with blamed_on(self.cls):
            for _, of in self.actor.state:
                self.declare(of)
        for message in self.actor.messages.values():
            self.function(message.signature.function, True, None)

    def declare(self, of: _T) -> _T:
        self._program.declare(of)
        return of

    def send_to(self, cls: type) -> Module:
        receiver = self._program.module(cls)
        if receiver is not self:
            self._receivers.add(receiver.name)
        return receiver

    def constant(self, code: str, of: t.Type) -> str:
        """Returns the name of a constant table."""
        return self._constants.setdefault(f"{of.rust} = {code}", f"TABLE_{len(self._constants) + 1}")

    def timed_message(self, message: Message, timer: str) -> tuple[str, t.Fields]:
        """Returns a variant that carries a timer besides the message, so that clients need not supply one."""
        name = f"{message.variant}By{t.camel_case(timer)}"
        is_taken = any(other.variant == name for other in self.actor.messages.values())
        if is_taken or self._timed.setdefault(name, (message, timer)) != (message, timer):
            raise Unsupported(f"this needs a message named `{name}`, which exists already: rename the timer")
        return name, _timed_fields(message)

    def function(self, function: FunctionType, is_method: bool, receiver: t.Type | None) -> Function:
        key = (function, receiver or is_method)
        if key not in self.functions:
            self.functions[key] = None
            signature = read_signature(function, self.cls if is_method else receiver.python if receiver else None)
            with blamed(location_of(function)):
                for of in (*dict(signature.parameters).values(), signature.result):
                    self.declare(of)
                name = self._names.new(f"run_{plain(function.__name__) or 'helper'}")
                self.functions[key] = statements.translate(self, name, signature, is_method, receiver)
        if not (found := self.functions[key]):
            raise Unsupported(f"`{function.__name__}` calls itself: write a loop, or send a message")
        return found

    def lines(self) -> list[tuple[str, Origin]]:
        actor = self.actor
        timed = [(name, *self._timed[name]) for name in sorted(self._timed)]
        messages = [(each.variant, each, "") for each in actor.messages.values()] + timed
        named = f', name = "{actor.name}"' * (self.name != actor.name)
        head = ["", *_about(self.cls), f"#[ringhold::actor(key = {actor.key.rust}{named})]", _LINTS]
        head += [f"pub mod {self.name} {{", f"use super::{_SHARED}::*;"]
        head += [f"use super::{name};" for name in sorted(self._receivers)]
        head += [f"const {name}: {value};" for value, name in self._constants.items()]
        head += ["", *_struct("State", actor.state), "", "pub enum Message {"]
        for name, message, timer in messages:
            fields = _timed_fields(message) if timer else message.signature.parameters
            head += [*([] if timer else _about(message.signature.function)), _variant(name, fields)]
        head += ["}", "", *_enum("Reply", actor.replies.values()), ""]
        head += ["pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {", "match message {"]
        head += [*(line for each in messages for line in self._arm(*each)), "}", "}"]
        functions = [line for function in self.functions.values() if function for line in _marked(function)]
        return [*((text, self.cls) for text in head), *functions, ("}", self.cls)]

    def _arm(self, name: str, message: Message, timer: str) -> list[str]:
        """Calls the method of a message, and replies with its result."""
        signature = message.signature
        c = Code(self, location_of(signature.function), message.name)
        names = [c.name(each) for each, _ in signature.parameters]
        passed = [f"{'&' * of.is_container}{each}" for each, (_, of) in zip(names, signature.parameters, strict=True)]
        call = f"{self.function(signature.function, True, None).name}({', '.join(['state', 'ctx', *passed])})"
        fields = _timed_fields(message) if timer else signature.parameters
        with c.block(f"{literal(f'Message::{name}', fields, names + ['_'] * bool(timer))} =>"):
            if timer:
                c.emit(f"state.{t.identifier(timer)}.cancel();")
            if timer or signature.result == t.NONE:
                c.emit(f"{call};")
            if not timer:
                result = Value("", t.NONE) if signature.result == t.NONE else c.let(call, signature.result)
                by_case(c, result, lambda value: _reply(c, value), t.NONE)
        return [line.text for line in c.lines]


def _reply(c: Code, value: Value) -> Value:
    c.emit(f"ctx.reply({variant(c, 'Reply', value)});")
    return Value("", t.NONE)


def _timed_fields(message: Message) -> t.Fields:
    parameters, name = message.signature.parameters, "timer"
    while name in dict(parameters):
        name += "0"
    return (*parameters, (name, t.TIMER))


def _printable(text: str) -> str:
    return re.sub(r"[^ -~]", "?", text[:_QUOTED_MAX])


def _about(documented: object) -> list[str]:
    first = inspect.cleandoc(documented.__doc__ or "").partition("\n")[0]
    return [f"/// {''.join(each for each in first if each.isprintable())}"] if first else []


def _marked(function: Function) -> list[tuple[str, Origin]]:
    """Adds the comments by which a node reports the lines of Python."""
    lines: list[tuple[str, Origin]] = [("", None)]
    marked = None
    for text, origin in function.lines:
        location = Location(function.file, origin)
        if location != marked and text != "}" and not text.startswith("else"):
            marked = location
            quote = f"{_printable(os.path.basename(function.file))}: {_printable(location.text)}"
            lines.append((f"//@ line {origin} of {quote}", location))
        lines.append((text, location))
    return lines


def _variant(name: str, fields: t.Fields) -> str:
    return f"{literal(name, fields, [of.rust for _, of in fields])},"


def _enum(name: str, members: Iterable[t.Type]) -> list[str]:
    return [f"pub enum {name} {{", *(_variant(each.label, t.variant_fields(each)) for each in members), "}"]


def _struct(name: str, fields: t.Fields) -> list[str]:
    return [f"pub struct {name} {{", *(f"pub {t.identifier(field)}: {of.rust}," for field, of in fields), "}"]


def _declaration(of: t.Type) -> list[str]:
    if isinstance(of, t.Enum):
        return [f"pub enum {of.rust} {{", *(f"{t.identifier(member.name)}," for member in of.cls), "}"]
    return _struct(of.rust, of.fields) if isinstance(of, t.Record) and of.fields else _enum(of.rust, of.members)


def _indented(lines: Iterable[str]) -> Iterable[str]:
    depth = 0
    for line in lines:
        is_code = not line.startswith("//")
        depth -= is_code and line.startswith("}")
        yield f"{'    ' * depth}{line}" if line else ""
        depth += is_code and line.endswith("{")
