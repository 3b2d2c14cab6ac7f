"""Assembles the Rust file: a shared module with the records and enums, and a module for each class."""

from __future__ import annotations

import inspect
import os
import re
from collections.abc import Collection, Hashable, Iterable, Mapping
from dataclasses import dataclass, replace
from types import FunctionType
from typing import NamedTuple, TypeVar

from .._clocks import comparing_member
from .._conform import conformed
from .._schema import capacities, defaults
from .._schema import types as t
from .._schema.classes import ActorClass, Message, describe, read_signature, type_name
from .._schema.source import Location, Problems, TooLarge, Unsupported, blamed, blamed_on, find_member, location_of
from ..errors import SourceError
from . import decimals, declarations, effects, functions, helpers, layouts_file, numbers, required, sequences, times
from .code import NOTHING, Code, Names, Site, plain, temporary
from .edits import Edits
from .functions import Function
from .layouts_file import Layout
from .places import attribute_code
from .values import OVERFLOW, literal

_T = TypeVar("_T", bound=t.Type)

_SHARED = "values"
_TAKEN_MODULES = t.KEYWORDS | t.UNUSABLE | {_SHARED, "ringhold", "std", "core", "main", "bool", "char", "str"}
HEADER = "// Translated from Python by `ringhold translate`. Edit the Python, and translate it again."
_EDITION = "//@ translation 2"
"""Tells a node that defaults are in the schema, and that labels have no capacities."""
_LINTS = "#[allow(warnings, clippy::all)]"
_QUOTED_MAX = 100
_PASSES_MAX = 100
STEPS_MAX = 100_000
"""The work for one class, in all its passes. A step is an expression, a line, or a few items of a constant."""
_PARTS_PER_STEP = 8
SOURCE_BYTES_MAX = 256 << 10
# The exceptions for the faults that have no text in the source.
_CAUSES = [
    f"//@ cause overflow = {OVERFLOW}",
    f"//@ cause decimal overflow = {decimals.BEYOND}",
    f"//@ cause date out of range = {times.OUT_OF_RANGE}",
    f"//@ cause division by zero = {numbers.BY_ZERO}",
    f"//@ cause index out of bounds = {sequences.OUTSIDE}",
]

Origin = Location | type | None
"""The source of a line of Rust: a line of Python, or a whole class."""


class _Row(NamedTuple):
    """A line of the file."""

    text: str
    origin: Origin
    quote: str = ""
    """The end of a comment, which only helps a reader."""


@dataclass(frozen=True)
class Translation:
    text: str
    origins: list[Origin]
    sites: dict[type, list[Site]]
    """The places where each class can fault. It includes the classes that the given ones send to."""
    implied: Edits
    """The drops and renames that a deploy needs beside the given ones."""
    events: dict[type, dict[str, t.Record]]
    """The records that each class emits, by label."""
    clock_readers: dict[type, list[FunctionType]]
    """The functions of each class that call `time.time` or its relatives."""
    actors: dict[type, ActorClass]
    """The classes with their inferred results."""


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

    @property
    def defaults(self) -> dict[str, object]:
        return defaults.of_signature(self.message.signature.bindable)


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
        program.problems.check()
        return program.finish(running or {}, imported or {}, edits or Edits())
    except SourceError as error:
        # The frames of the translator would only hide the user's line.
        raise error.with_traceback(None) from None
    except Unsupported as error:
        raise error.at(None) from None


class _Program:
    def __init__(self) -> None:
        self.modules: dict[str, Module] = {}
        self.problems = Problems()
        self._types: dict[str, t.Type] = {}

    def add(self, classes: Iterable[type]) -> None:
        for cls in classes:
            self.module(cls)
        while waiting := [module for module in self.modules.values() if not module.is_translated]:
            with blamed_on(waiting[0].cls):
                waiting[0].translate()

    def module(self, cls: type) -> Module:
        name = type_name(cls)
        if name not in self.modules:
            with blamed_on(cls):
                self.modules[name] = Module(self, cls)
        if self.modules[name].cls is not cls:
            with blamed_on(cls):
                raise Unsupported(f"two classes are the actor type `{name}`: rename one, or run both definitions again")
        return self.modules[name]

    def declare(self, of: t.Type) -> None:
        for part in of.walk():
            if isinstance(part, t.Dict | t.Set):
                t.check_keys(part)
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
        actors, shared = [], []
        for module in modules:
            with blamed_on(module.cls):
                actors += module.lines(imported.get(module.actor.name, []))
        for _, of in sorted(self._types.items()):
            with blamed_on(of.python):
                shared += declarations.value_type(of)
        shared += helpers.lines(helper for it in modules for function in it.used() for helper in function.helpers)
        marks = [f"//@ required {it.actor.name}.{path}" for it in modules for path in required.paths(it.actor.state)]
        head = [HEADER, _EDITION, *_CAUSES, *marks, ""]
        head += ["#[ringhold::shared]", _LINTS, f"pub mod {_SHARED} {{", *shared, "}"]
        lines = [*(_Row(text, None) for text in head), *actors]
        text = "\n".join(_indented(line.text + line.quote for line in lines)) + "\n"
        if len(text.encode()) > SOURCE_BYTES_MAX:
            # Without indentation and quoted Python, the file may still be within a node's limit.
            text = "".join(f"{line.text}\n" for line in lines)
        sites = {each.cls: list(each.sites) for each in modules}
        events = {each.cls: each.events for each in modules}
        clock_readers = {each.cls: list(each.clock_readers) for each in modules}
        return Translation(
            text,
            [line.origin for line in lines],
            sites,
            implied,
            events,
            clock_readers,
            {each.cls: each.actor for each in modules},
        )


class Module:
    """The translation of one class."""

    def __init__(self, program: _Program, cls: type) -> None:
        self.cls, self.actor = cls, describe(cls, program.problems)
        is_taken = self.actor.name in _TAKEN_MODULES or re.fullmatch(r"[iuf]\d+", self.actor.name)
        self.name = f"{self.actor.name}_actor" if is_taken else self.actor.name
        self.attributes = frozenset(attribute_code(name) for name, _ in self.actor.state)
        """The Rust names of the attributes."""
        self.learned: dict[Hashable, t.Type] = {}
        """What a pass has found out too late: the types of variables, and which dataclasses are changed."""
        self.is_translated = False
        self.steps = 0.0
        self._method: Location | None = None
        self._described = self.actor
        self._program = program
        self._receivers: set[str] = set()
        self._variants: dict[str, Variant] = {}
        self._begin_pass()

    def _begin_pass(self) -> None:
        results = {
            name: capacities.fitted(of, self.actor.key)
            for name, message in self._described.messages.items()
            if (of := self.learned.get((message.signature.function, "result")))
        }
        self.actor = self._described.with_results(results)
        messages = self.actor.messages
        others = {name: replace(it, message=messages[it.message.name]) for name, it in self._variants.items()}
        self._variants = {each.variant: Variant(each, "", None) for each in messages.values()} | others
        self.replies = dict(self.actor.replies)
        """The variants of `Reply`, sorted by label: the results of the methods, and the events."""
        self.events: dict[str, t.Record] = {}
        self.sites: dict[Site, None] = {}
        self.functions: dict[tuple[FunctionType, t.Type | bool], Function | None] = {}
        """`None` marks a function that is being translated."""
        self.called: set[str] = set()
        """The Rust functions that are used."""
        self.clock_readers: dict[FunctionType, None] = {}
        self.naive_reads: list[Location] = []
        """The calls of `datetime.now()` without a zone."""
        self.zone_uses: list[Location] = []
        """The lines that make a time with a zone, or whose result depends on the zone of a time."""
        self.problems = Problems()
        self.is_complete = True
        """Whether the pass has left out no statement."""
        self._names = Names()
        self._constants: dict[str, str] = {}

    def translate(self) -> None:
        """Translates the class again and again, until a pass learns nothing new."""
        self.is_translated = True
        for _ in range(_PASSES_MAX):
            before = dict(self.learned)
            self._begin_pass()
            self._pass()
            if self.learned == before:
                break
        for error in self.problems.errors.values():
            self._program.problems.add(error)
        if not (self.is_complete and self.learned == before) and not self._program.problems.errors:
            with self._program.problems.noting(), blamed_on(self.cls):
                raise Unsupported("cannot infer the types of all variables: annotate those that hold collections")

    def _pass(self) -> None:
        for name, of in self.actor.state:
            with self.problems.noting(), blamed_on(self.cls, name):
                self.declare(of)
                if name in self.actor.defaults:
                    _check_default(name, of, self.actor.defaults[name])
        for of in self.actor.replies.values():
            with self.problems.noting(), blamed_on(self.cls):
                self.declare(of)
        for message in self.actor.messages.values():
            self._method = location_of(message.signature.function)
            with self.problems.noting():
                self.called.add(self.function(message.signature.function, True, None).name)
        if self.naive_reads and (reason := self._need_for_zone()):
            for read in self.naive_reads:
                self.problems.add(read.error(f"{reason}, so the time needs a zone: write `datetime.now(timezone.utc)`"))

    def _need_for_zone(self) -> str:
        """Explains why local time could give other results than UTC. It cannot if times only meet each other."""
        if self.zone_uses:
            return f"line {self.zone_uses[0].line} uses a time with a zone, or depends on the zone"
        for name, message in self.actor.messages.items():
            signature = message.signature
            if any(t.TIME in of.walk() for of in (*dict(signature.parameters).values(), signature.result)):
                return f"`{name}` takes or returns a time"
        for label, event in self.events.items():
            if t.TIME in event.walk():
                return f"the event `{label}` contains a time"
        for name, of in self.actor.state:
            if t.TIME in of.walk() and name in self.actor.defaults:
                return f"the default of `{name}` may contain a time with a zone"
        stores_time = any(t.TIME in of.walk() for _, of in self.actor.state)
        if stores_time and (member := comparing_member(self.cls, self.actor)):
            return f"a client can compute `{member.__name__}`, and reads stored times with the zone UTC"
        return ""

    def spend(self, steps: float) -> None:
        """Counts work, so that the same class is refused on every machine."""
        self.steps += steps
        if self.steps > STEPS_MAX:
            raise TooLarge(
                f"translating `{self.cls.__name__}` takes more than {STEPS_MAX:,} steps: split the class, use smaller "
                "constants, or declare the types and sizes of helpers, so that they are not copied into each caller"
            ).at(self._method or find_member(self.cls))

    def examine(self, of: t.Type) -> None:
        """Counts the work of visiting the parts of a type."""
        self.spend(t.check_size(of) / _PARTS_PER_STEP if of.parts else 0)

    def infers_result(self, function: FunctionType) -> bool:
        return any(
            it.signature.function is function and it.signature.result == t.HOLE
            for it in self._described.messages.values()
        )

    def learn(self, key: Hashable, of: t.Type) -> None:
        self.learned[key] = of

    def is_changed(self, of: t.Type) -> bool:
        """Returns whether the class assigns to fields of this record. All dicts with fixed keys count as one."""
        return isinstance(of, t.Record) and id(of.cls) in self.learned

    def mark_changed(self, of: t.Record) -> None:
        self.learn(id(of.cls), of)

    @property
    def mixes_numbers(self) -> bool:
        """Whether the class keeps an `int` as a `float` anywhere."""
        return float in self.learned

    def mix_numbers(self) -> None:
        self.learn(float, t.FLOAT)

    def declare(self, of: _T) -> _T:
        self.examine(of)
        if any(isinstance(part, t.Simple) and part.takes_integers and part == t.FLOAT for part in of.walk()):
            self.mix_numbers()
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
            owner = self.cls if is_method else receiver.python if receiver else None
            own = (each.signature for each in self.actor.messages.values() if each.signature.function is function)
            signature = next(own, None) or read_signature(function, owner)
            self.functions[key] = None
            try:
                with blamed(location_of(function)):
                    for of in (*dict(signature.parameters).values(), signature.result):
                        self.declare(of)
                    name = self._names.new(f"run_{plain(function.__name__) or 'helper'}")
                    self.functions[key] = functions.translate(self, name, signature, is_method, receiver)
            finally:
                if not self.functions[key]:
                    del self.functions[key]
        if not (found := self.functions[key]):
            raise Unsupported(f"`{function.__name__}` calls itself: write a loop, or send a message")
        return found

    def used(self) -> list[Function]:
        return [each for each in self.functions.values() if each and each.name in self.called]

    def lines(self, imported: list[Layout]) -> list[_Row]:
        actor, variants = self.actor, self.variants()
        version, former_versions = layouts_file.declare(self, imported)
        options = f', name = "{actor.name}"' * (self.name != actor.name) + f", version = {version}" * (version > 1)
        head = ["", *_about(self.cls), f"#[ringhold::actor(key = {actor.key.rust}{options})]", _LINTS]
        head += [f"pub mod {self.name} {{", f"use super::{_SHARED}::*;"]
        head += [f"use super::{name};" for name in sorted(self._receivers)]
        head += [f"const {name}: {value};" for value, name in self._constants.items()]
        head += ["", *declarations.struct("State", actor.state, actor.defaults), "", "pub enum Message {"]
        for each in variants:
            head += [] if each.timer or each.asked else _about(each.message.signature.function)
            head.append(declarations.variant(each.name, each.fields, each.defaults))
        head += ["}", "", *declarations.enum("Reply", self.replies), ""]
        # A state that is too large is reported at the line of `handle`.
        first = location_of(variants[0].message.signature.function)
        head.append(f"//@ line {(find_member(self.cls) or first).line}")
        head += ["pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {", "match message {"]
        head += [*(line for each in variants for line in self._arm(each)), "}", "}"]
        bodies = [line for function in self.used() for line in _marked(function)]
        tail = [*former_versions, "}"]
        return [*(_Row(text, self.cls) for text in head), *bodies, *(_Row(text, self.cls) for text in tail)]

    def _arm(self, variant: Variant) -> list[str]:
        """Calls the method of a message, and replies with its result."""
        signature = variant.message.signature
        c = Code(self, signature.function, variant.message.name)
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
                if variant.asked:
                    effects.reply(c, result, variant.asked.actor, temporary(names[-1], variant.fields[-1][1]))
                else:
                    effects.reply(c, result, self.actor, None, variant.message)
        return [f"//@ line {c.location.line}", *(line.text for line in c.lines)]


def _check_default(name: str, of: t.Type, default: object) -> None:
    try:
        if conformed(of, default) != default and type(default) is int:
            raise OverflowError(f"a `float` cannot hold {default} exactly")
    except (OverflowError, TypeError, ValueError) as error:
        raise Unsupported(f"invalid default of `{name}`: {error}") from None


def _printable(text: str) -> str:
    return re.sub(r"[^ -~]", "?", text[:_QUOTED_MAX])


def _about(documented: object) -> list[str]:
    first = inspect.cleandoc(documented.__doc__ or "").partition("\n")[0]
    return [f"/// {''.join(each for each in first if each.isprintable())}"] if first else []


def _marked(function: Function) -> list[_Row]:
    """Adds the comments by which a node reports the lines of Python."""
    lines = [_Row("", None)]
    marked = None
    for text, location, continues in function.lines:
        if location != marked and not continues:
            marked = location
            quote = f"{_printable(os.path.basename(location.file))}: {_printable(location.text)}"
            lines.append(_Row(f"//@ line {location.line}", location, f" of {quote}"))
        lines.append(_Row(text, location))
    return lines


def _indented(lines: Iterable[str]) -> Iterable[str]:
    depth = 0
    for line in lines:
        is_code = not line.startswith("//")
        depth -= is_code and line.startswith("}")
        yield f"{'    ' * depth}{line}" if line else ""
        depth += is_code and line.endswith("{")
