"""Assembles the Rust file: a shared module with the records and enums, and a module for each class."""

from __future__ import annotations

import inspect
import os
import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from types import FunctionType
from typing import TypeVar

from .._schema import types as t
from .._schema.classes import Message, describe, read_signature, type_name
from .._schema.source import Location, Unsupported, blamed, blamed_on, location_of
from ..errors import SourceError
from . import declarations, effects, layouts_file, numbers, required, sequences, statements
from .code import NOTHING, Code, Names, Site, Value, plain
from .edits import Edits
from .layouts_file import Layout
from .statements import Function
from .values import OVERFLOW, literal

_T = TypeVar("_T", bound=t.Type)

_SHARED = "values"
_TAKEN_MODULES = t.KEYWORDS | t.UNUSABLE | {_SHARED, "ringhold", "std", "core", "main", "bool", "char", "str"}
HEADER = "// Translated from Python by `ringhold translate`. Edit the Python, and translate it again."
_LINTS = "#[allow(warnings, clippy::all)]"
_QUOTED_MAX = 100
SOURCE_BYTES_MAX = 256 << 10
# The exceptions for the faults that have no text in the source.
_CAUSES = [
    f"//@ cause overflow = {OVERFLOW}",
    f"//@ cause division by zero = {numbers.BY_ZERO}",
    f"//@ cause index out of bounds = {sequences.OUTSIDE}",
]

Origin = Location | type | None
"""The source of a line of Rust: a line of Python, or a whole class."""


@dataclass(frozen=True)
class Translation:
    text: str
    origins: list[Origin]
    sites: dict[type, list[Site]]
    """The places where each class can fault. It includes the classes that the given ones send to."""
    defers: bool
    """Whether a message or a reply may travel with an asker."""
    implied: Edits
    """The drops and renames that a deploy needs beside the given ones."""
    events: dict[type, dict[str, t.Record]]
    """The records that each class emits, by label."""


@dataclass(frozen=True)
class Variant:
    """A variant of an actor's `Message`. Clients use those of the methods, and need not supply a timer or an asker."""

    message: Message
    timer: str
    asked: Module | None
    """The class that has forwarded an ask."""

    @property
    def name(self) -> str:
        return self._name(self.message.variant, self.timer)

    def name_before(self, edits: Edits, actor: str) -> str:
        """Returns the name from before its method or its timer was renamed."""
        return self._name(edits.former(actor, self.message.variant), self.timer and edits.former(actor, self.timer))

    def _name(self, method: str, timer: str) -> str:
        suffix = f"By{t.camel_case(timer)}" if timer else ""
        return method + (f"For{t.camel_case(self.asked.actor.name)}" if self.asked else suffix)

    @property
    def fields(self) -> t.Fields:
        signature = self.message.signature
        if not (self.timer or self.asked):
            return signature.parameters
        name, of = ("asker", t.Asker(signature.result, self.asked.name)) if self.asked else ("timer", t.TIMER)
        while name in dict(signature.parameters):
            name += "0"
        return (*signature.parameters, (name, of))


def translate(
    classes: Iterable[type],
    others: Iterable[type] = (),
    running: Mapping[str, Collection[str]] | None = None,
    imported: Mapping[str, list[Layout]] | None = None,
    edits: Edits | None = None,
) -> Translation:
    """Translates classes of actors, and all that they send to. Raises `SourceError`.

    Args:
        others: Classes to add, unless the translation has an actor type of their name by then.
        running: The names of the messages that each type has in the cluster now.
        imported: Layouts to declare as former versions.
        edits: The options of the deploy.
    """
    program = _Program()
    try:
        program.add(classes)
        for cls in others:
            program.add([] if type_name(cls) in program.modules else [cls])
        return program.finish(running or {}, imported or {}, edits or Edits())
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

    def add(self, classes: Iterable[type]) -> None:
        for cls in classes:
            self.module(cls)
        while waiting := [module for module in self.modules.values() if not module.functions]:
            waiting[0].translate()

    def module(self, cls: type) -> Module:
        name = type_name(cls)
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

    def finish(
        self, running: Mapping[str, Collection[str]], imported: Mapping[str, list[Layout]], edits: Edits
    ) -> Translation:
        modules = [self.modules[name] for name in sorted(self.modules)]
        implied = Edits()
        for name, module in self.modules.items():
            module.keep_timers(imported[name][-1]["messages"] if name in imported else running.get(name, ()), edits)
            implied.add_implied(edits, module, running.get(name, ()))
        actors = [line for module in modules for line in module.lines(imported.get(module.actor.name, []))]
        shared = [line for name in sorted(self._types) for line in declarations.value_type(self._types[name])]
        code = "\n".join(text for text, _ in actors)
        for name, helper in numbers.HELPERS.items():
            if f"{name}(" in code:
                code += helper
                shared += [line.strip() for line in helper.strip().splitlines()]
        marks = [f"//@ required {each.actor.name}.{path}" for each in modules for path in required.paths(each)]
        head = [HEADER, *_CAUSES, *marks, "", "#[ringhold::shared]", _LINTS, f"pub mod {_SHARED} {{", *shared, "}"]
        lines = [*((text, None) for text in head), *actors]
        text = "\n".join(_indented(text for text, _ in lines)) + "\n"
        if len(text.encode()) > SOURCE_BYTES_MAX:
            # Without indentation and quoted Python, the file may still be within a node's limit.
            text = "".join(re.sub(r"^(//@ line \d+).*", r"\1", line) + "\n" for line, _ in lines)
        sites = {each.cls: list(each.sites) for each in modules}
        events = {each.cls: each.events for each in modules}
        defers = any(function and function.defers for each in modules for function in each.functions.values())
        return Translation(text, [origin for _, origin in lines], sites, defers, implied, events)


class Module:
    """The translation of one class."""

    def __init__(self, program: _Program, cls: type) -> None:
        self.cls, self.actor = cls, describe(cls)
        is_taken = self.actor.name in _TAKEN_MODULES or re.fullmatch(r"[iuf]\d+", self.actor.name)
        self.name = f"{self.actor.name}_actor" if is_taken else self.actor.name
        self.replies = dict(self.actor.replies)
        """The variants of `Reply`, sorted by label: the results of the methods, and the events."""
        self.events: dict[str, t.Record] = {}
        self.sites: dict[Site, None] = {}
        self.functions: dict[tuple[FunctionType, t.Type | bool], Function | None] = {}
        """`None` marks a function that is being translated."""
        self._program = program
        self._names = Names()
        self._receivers: set[str] = set()
        self._constants: dict[str, str] = {}
        self._variants = {each.variant: Variant(each, "", None) for each in self.actor.messages.values()}

    def translate(self) -> None:
        with blamed_on(self.cls):
            for _, of in self.actor.state:
                self.declare(of)
        for message in self.actor.messages.values():
            self.function(message.signature.function, True, None)

    def declare(self, of: _T) -> _T:
        self._program.declare(of)
        return of

    def add_event(self, of: t.Record) -> None:
        if self.replies.setdefault(self.declare(of).label, of) != of:
            raise Unsupported(f"a reply and an event are both named `{of.label}`: rename the record")
        self.replies = dict(sorted(self.replies.items()))
        self.events[of.label] = of

    def send_to(self, cls: type) -> Module:
        receiver = self._program.module(cls)
        if receiver is not self:
            self._receivers.add(receiver.name)
        return receiver

    def constant(self, code: str, of: t.Type) -> str:
        """Returns the name of a constant table."""
        return self._constants.setdefault(f"{of.rust} = {code}", f"TABLE_{len(self._constants) + 1}")

    def variant(self, message: Message, timer: str = "", asked: Module | None = None) -> Variant:
        """Returns the variant for a message, which may also carry a timer, or the asker of another class."""
        wanted = Variant(message, timer, asked)
        if self._variants.setdefault(wanted.name, wanted) != wanted:
            raise Unsupported(f"this needs a message named `{wanted.name}`, which exists already: rename a method")
        if asked:
            self._receivers.add(asked.name)
        return wanted

    def variants(self) -> list[Variant]:
        """Returns the variants of the methods, and then the others."""
        plain_count, variants = len(self.actor.messages), list(self._variants.values())
        return variants[:plain_count] + sorted(variants[plain_count:], key=lambda each: each.name)

    def keep_timers(self, running: Collection[str], edits: Edits) -> None:
        """Keeps the running variants for timers that the class no longer sets, because some may be pending."""
        for timer in (name for name, of in self.actor.state if of == t.TIMER):
            for message in self.actor.messages.values():
                variant = Variant(message, timer, None)
                if variant.name in running or variant.name_before(edits, self.actor.name) in running:
                    self._variants.setdefault(variant.name, variant)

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

    def lines(self, imported: list[Layout]) -> list[tuple[str, Origin]]:
        actor, variants = self.actor, self.variants()
        version, former_versions = layouts_file.declare(self, imported)
        options = f', name = "{actor.name}"' * (self.name != actor.name) + f", version = {version}" * (version > 1)
        head = ["", *_about(self.cls), f"#[ringhold::actor(key = {actor.key.rust}{options})]", _LINTS]
        head += [f"pub mod {self.name} {{", f"use super::{_SHARED}::*;"]
        head += [f"use super::{name};" for name in sorted(self._receivers)]
        head += [f"const {name}: {value};" for value, name in self._constants.items()]
        head += ["", *declarations.struct("State", actor.state), "", "pub enum Message {"]
        for each in variants:
            head += [] if each.timer or each.asked else _about(each.message.signature.function)
            head.append(declarations.variant(each.name, each.fields))
        head += ["}", "", *declarations.enum("Reply", self.replies.values()), ""]
        head += ["pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {", "match message {"]
        head += [*(line for each in variants for line in self._arm(each)), "}", "}"]
        functions = [line for function in self.functions.values() if function for line in _marked(function)]
        tail = [*former_versions, "}"]
        return [*((text, self.cls) for text in head), *functions, *((text, self.cls) for text in tail)]

    def _arm(self, variant: Variant) -> list[str]:
        """Calls the method of a message, and replies with its result."""
        signature = variant.message.signature
        c = Code(self, location_of(signature.function), variant.message.name)
        names = [c.name(each) for each, _ in variant.fields]
        passed = [f"{'&' * of.is_container}{each}" for each, (_, of) in zip(names, signature.parameters, strict=False)]
        function = self.function(signature.function, True, None)
        call = f"{function.name}({', '.join(['state', 'ctx', *passed])})"
        with c.block(f"{literal(f'Message::{variant.name}', variant.fields, names)} =>"):
            if variant.timer:
                c.emit(f"state.{t.identifier(variant.timer)}.cancel();")
            replies = not (variant.timer or function.defers)
            if not replies or signature.result == t.NONE:
                c.emit(f"{call};")
            if replies:
                result = NOTHING if signature.result == t.NONE else c.let(call, signature.result)
                effects.reply(c, result, Value(names[-1], variant.fields[-1][1]) if variant.asked else None)
        return [line.text for line in c.lines]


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


def _indented(lines: Iterable[str]) -> Iterable[str]:
    depth = 0
    for line in lines:
        is_code = not line.startswith("//")
        depth -= is_code and line.startswith("}")
        yield f"{'    ' * depth}{line}" if line else ""
        depth += is_code and line.endswith("{")
