"""The Rust of one function as it is being written: lines, temporaries and checks."""

from __future__ import annotations

import contextlib
import enum
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from types import FunctionType
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from .._schema import types as t
from .._schema.classes import TEXT_KEYS
from .._schema.source import Consequence, Location, Unsupported, location_of
from . import links
from .helpers import Helper
from .places import SOMEWHERE, Effect, Fact, Flow, Is, Kind, Place, Root, Source, Write, inside, sorts

if TYPE_CHECKING:
    from .program import Module

_T = TypeVar("_T")

UNKNOWN: Any = object()
# Longer expressions get a temporary, which keeps them within the checker's limits of nesting.
_CODE_MAX = 120
BYTES_PER_STEP = 256
_COPIES_PER_STEP = 512
_TAKEN = t.KEYWORDS | t.UNUSABLE | {"state", "ctx", "id", "handle", "message", "item", "slot"}


def quoted(text: str) -> str:
    """Returns a Rust literal."""
    return '"' + re.sub(r'[^ -~]|["\\]', lambda found: f"\\u{{{ord(found[0]):x}}}", text) + '"'


def _message(cause: str) -> str:
    """Returns the literal from which a node takes the cause of a fault."""
    return quoted(cause.encode(errors="replace").decode().replace("{", "{{").replace("}", "}}"))


class Mismatch(Unsupported):
    """A value has the wrong type. If that holds for only some members of a union, those fault at run time."""

    def __init__(self, message: str, *no_texts: t.Type) -> None:
        """`no_texts` are the types that were found where text would fit. A key among them gets other advice."""
        is_key = any(isinstance(member, t.Int) and member.is_key for of in no_texts for member in of.members)
        super().__init__(f"the key is an integer, and cannot be used as text. {TEXT_KEYS}" if is_key else message)


class Precedence(enum.IntEnum):
    """How tightly a Rust expression binds."""

    OPERATOR = enum.auto()
    """It needs parentheses as an operand: an operation, a cast, a negative number or a struct."""
    POSTFIX = enum.auto()
    """A call, a field, an item, anything in brackets, or a literal."""
    NAME = enum.auto()
    """A variable, a constant, `true` or `false`. It has a known type in Rust, and is free to repeat."""


@dataclass(frozen=True)
class Value:
    """A Rust expression that cannot fault and has no effect.

    Build one with `loaded`, `temporary`, `postfix` or `operation`, which derive `precedence` and `reads`. Nothing looks
    inside `code`.
    """

    code: str
    type: t.Type
    constant: Any = UNKNOWN
    items: tuple[Value, ...] | None = None
    """The items of a tuple or a list that was written out. They take precedence over `code`."""
    place: Place | None = None
    """Where an object is stored. A new one has no place."""
    sources: tuple[Source, ...] = ()
    """The objects that a value without a place is a copy of."""
    is_float: bool = False
    """Whether it is certainly a `float` in CPython too, and no `int` that was converted."""
    precedence: Precedence = Precedence.OPERATOR
    reads: frozenset[str] = frozenset()
    """The attributes and variables that `code` reads, by the names of their `Root`s."""

    @property
    def is_name(self) -> bool:
        return self.precedence == Precedence.NAME

    @property
    def atom(self) -> str:
        """The code as an operand or a receiver."""
        return f"({self.code})" if self.precedence < Precedence.POSTFIX else self.code

    def __format__(self, specification: str) -> str:
        return self.atom

    def retyped(self, of: t.Type) -> Value:
        """Returns the same expression with this type. Nothing else is known of its value."""
        return Value(self.code, of, precedence=self.precedence, reads=self.reads)


NOTHING = Value("", t.NONE, None)


def temporary(name: str, of: t.Type) -> Value:
    """Returns the value of a Rust variable or constant that is no `Root`."""
    return Value(name, of, precedence=Precedence.NAME)


def loaded(place: Place, of: t.Type | None = None) -> Value:
    """Returns a copy of the value at a place. If only the place is optional, the value must be present."""
    of = of or place.type
    is_unwrapped = isinstance(place.type, t.Option) and not isinstance(of, t.Option)
    is_name = place.root.kind in (Kind.VARIABLE, Kind.CONSTANT) and not place.steps and not is_unwrapped
    precedence = Precedence.NAME if is_name else Precedence.POSTFIX
    return Value(place.code(is_unwrapped=is_unwrapped), of, precedence=precedence, reads=frozenset([place.root.code]))


def at_place(place: Place, of: t.Type) -> Value:
    """Like `loaded`, but returns the object itself."""
    return replace(loaded(place, of), place=place)


def composed(code: str, of: t.Type, precedence: Precedence, operands: Iterable[object]) -> Value:
    """Returns an expression whose code contains these operands."""
    reads = frozenset(name for each in operands if isinstance(each, Value) for name in each.reads)
    return Value(code, of, precedence=precedence, reads=reads)


def postfix(template: str, of: t.Type, *operands: object) -> Value:
    """Returns an expression that needs no parentheses. `{}` is a value's `atom`, and `{.code}` its bare code."""
    return composed(template.format(*operands), of, Precedence.POSTFIX, operands)


def operation(template: str, of: t.Type, *operands: object) -> Value:
    """Like `postfix`, for an expression that needs parentheses as an operand."""
    return composed(template.format(*operands), of, Precedence.OPERATOR, operands)


def chained(op: str, conditions: Sequence[Value]) -> Value:
    """Joins one or more conditions with `&&` or `||`."""
    if len(conditions) == 1:
        return conditions[0].retyped(t.BOOL)
    return operation(f" {op} ".join(["{}"] * len(conditions)), t.BOOL, *conditions)


def exception_cause(raised: type, detail: str) -> str:
    """Returns the cause of the fault for an exception."""
    return f"{raised.__name__}: {detail}" if detail else raised.__name__


class Line(NamedTuple):
    text: str
    origin: Location
    continues: bool = False
    """Whether it belongs to the block before it: it is the closing brace, or an `else`."""


@dataclass
class Target:
    """The end or the start of a Rust loop, to which statements jump."""

    label: str
    depth: int
    """The number of scopes that outlast the jump."""
    flows: list[Flow] = field(default_factory=list)


@dataclass
class Catcher:
    """A clause `except`."""

    classes: tuple[type, ...]
    target: Target
    number: str
    """A Rust variable with the position of the exception in `caught`."""
    caught: list[tuple[type, str]] = field(default_factory=list)


class Site(NamedTuple):
    """A place where a handler can fault."""

    location: Location
    function: str
    code: str
    cause: str


class Names:
    """Gives out distinct Rust names."""

    def __init__(self) -> None:
        self._used = set(_TAKEN)
        self._last: dict[str, int] = {}

    def new(self, wanted: str) -> str:
        name, number = wanted, self._last.get(wanted, 1)
        while name in self._used:
            number += 1
            name = f"{wanted}_{number}"
        self._used.add(name)
        self._last[wanted] = number
        return name


def plain(name: str) -> str:
    return "_".join(re.findall(r"[a-z0-9]+", name.lower()))


class Code:
    def __init__(self, module: Module, translated: FunctionType, function: str) -> None:
        self.module = module
        self.translated = translated
        self.location = location_of(translated)
        self.function = function
        """The name that faults show. An inlined call changes it."""
        self.lines: list[Line] = []
        self.declarations: list[str | Root] = []
        self.writes: list[Write] = []
        self.reads: list[str] = []
        """The Rust names that have been read: attributes, variables, positions of loops, and `STATE` by a call."""
        self.helpers: set[Helper] = set()
        self.flow = Flow()
        self.roots: dict[str, Root] = {}
        """By their names in Rust."""
        self.scoped: list[list[Root]] = [[]]
        """The variables that end with each of the open statements, turns of loops and inlined calls."""
        self.references: list[Root] = []
        """Those that can still be read."""
        self.debts: dict[str, Location] = {}
        self.catchers: list[Catcher] = []
        """The clauses around the current statement. The first match counts."""
        self.doubtful_operations: dict[bool, Location] = {}
        """A division, and under `True` an addition, of decimals that may be integers in CPython."""
        self.is_self_contained = True
        """Whether a call of the function may pass and return copies of objects."""
        self.taken_asker: Value | None = None
        """In a method that calls `self.asker`: an optional variable for it, because Rust gives it out only once."""
        self._names = Names()
        self._temporaries = 0

    def name(self, wanted: str) -> str:
        """Returns a name for a variable. Functions have the prefixes that this avoids."""
        name = plain(wanted)
        return self._names.new(name if re.match(r"(?!run_|py_)[a-z]", name) else f"v{name}")

    def temporary(self) -> str:
        self._temporaries += 1
        return self._names.new(f"t{self._temporaries}")

    def helper(self, template: str, *sizes: int) -> str:
        """Returns the name of one of the `helpers`, which the translation then includes."""
        self.helpers.add(helper := Helper(template, sizes))
        return helper.name

    def emit(self, text: str, *, continues: bool = False) -> None:
        self.module.spend(1 + len(text) // BYTES_PER_STEP)
        self.lines.append(Line(text, self.location, continues))

    def close(self) -> None:
        self.emit("}", continues=True)

    @contextlib.contextmanager
    def block(self, head: str, *, continues: bool = False) -> Iterator[None]:
        self.emit(f"{head} {{", continues=continues)
        yield
        self.close()

    @contextlib.contextmanager
    def aside(self, lines: list[Line] | None = None) -> Iterator[list[Line]]:
        """Collects the lines of a block, for the caller to place."""
        around, self.lines = self.lines, [] if lines is None else lines
        try:
            yield self.lines
        finally:
            self.lines = around

    @contextlib.contextmanager
    def maybe(self) -> Iterator[None]:
        """Translates a part of an expression that is not always evaluated."""
        before = self.flow
        yield
        self.flow |= before

    def let(self, code: str, of: t.Type, *, mutable: bool = False) -> Value:
        name = self.temporary()
        self.emit(f"let {'mut ' * mutable}{name}: {of.rust} = {code};")
        return temporary(name, of)

    def typed(self, value: Value) -> Value:
        """Returns a variable with the value, for places where Rust cannot infer the type of a literal."""
        if value.is_name:
            return value
        return replace(self.let(value.code, value.type), sources=self.sources(value), is_float=value.is_float)

    def pure(self, value: Value) -> Value:
        """Returns a new expression, or a variable with its value if it is long."""
        return self.let(value.code, value.type) if len(value.code) > _CODE_MAX else value

    def hold(self, value: Value, *, variables: bool = False) -> Value:
        """Evaluates a value now, so that it can be repeated, and survives changes of the state or of `variables`."""
        if value.constant is not UNKNOWN or (value.place and not variables):
            return value
        if value.items is not None:
            return replace(value, items=tuple(self.hold(item, variables=variables) for item in value.items))
        if variables and self.is_object(value.type):
            links.bind(self, variable := self.hidden(value.type), value, value.code)
            return at_place(Place(variable), value.type)
        return self.let(value.code, value.type) if variables else self.typed(value)

    def then(self, earlier: list[Value], work: Callable[[], _T]) -> _T:
        """Translates something that Python evaluates after these values. Holds them if it could change them."""
        mark = len(self.writes)
        with self.aside() as lines:
            result = work()
        if writes := self.writes[mark:]:
            earlier[:] = (self.protected(value, writes) for value in earlier)
        self.lines += lines
        return result

    def protected(self, value: Value, writes: list[Write]) -> Value:
        """Returns a value that these later writes do not affect. Refuses if there is none."""
        if value.items is not None and value.constant is UNKNOWN:
            return replace(value, items=tuple(self.protected(item, writes) for item in value.items))
        if value.place and any(write.displaces(value.place.path) for write in writes):
            raise Unsupported(f"{value.place.root.name} is changed while it is in use: split this into two statements")
        if value.sources and any(write.changed in sorts(value.type) for write in writes):
            raise Unsupported("an object is changed while it is in use: split this into two statements")
        if any(write.displaces(source.path) for write in writes for source in value.sources):
            value = replace(value, sources=(SOMEWHERE,))
        # Any other expression is copied in either case.
        is_assigned = value.is_name and any(Write((name,), Effect.REPLACES) in writes for name in value.reads)
        return self.hold(value, variables=is_assigned)

    def use_zone(self, *types: t.Type) -> None:
        """Records that the zone of any `datetime` in these types matters at the current line."""
        if any(t.TIME in of.walk() for of in types):
            self.module.zone_uses.append(self.location)

    def may_fault(self, cause: str, code: str = "fault_exception") -> None:
        """Records that the current line can fault."""
        self.module.sites[Site(self.location, self.function, code, cause)] = None

    def check(self, condition: str, cause: str) -> None:
        """Faults unless the condition holds. No `except` catches this, because CPython might not raise."""
        self.may_fault(cause)
        self.emit(f"assert!({condition}, {_message(cause)});")

    def fail(self, cause: str) -> None:
        self.may_fault(cause)
        self.emit(f"panic!({_message(cause)});")

    def unwrap(self, option: str, of: t.Type, cause: str) -> Value:
        self.may_fault(cause)
        return self.let(f"match {option} {{ Some(inner) => inner, None => panic!({_message(cause)}) }}", of)

    def catcher(self, raised: type) -> Catcher | None:
        return next((each for each in self.catchers if issubclass(raised, each.classes)), None)

    def require(self, condition: str, raised: type, detail: str) -> None:
        """Like `check`, where CPython raises exactly this exception."""
        cause = exception_cause(raised, detail)
        if not self.catcher(raised):
            self.check(condition, cause)
            return
        with self.block(f"if !({condition})"):
            self.throw(raised, cause)

    def throw(self, raised: type, cause: str) -> None:
        if not (catcher := self.catcher(raised)):
            self.fail(cause)
            return
        if (raised, cause) not in catcher.caught:
            catcher.caught.append((raised, cause))
        self.emit(f"{catcher.number} = {catcher.caught.index((raised, cause))};")
        self.jump(catcher.target)

    def target(self) -> Target:
        return Target(f"'{self.temporary()}", len(self.scoped))

    def jump(self, target: Target, how: str = "break") -> None:
        before = self.flow
        links.release(self, [variable for scope in self.scoped[target.depth :] for variable in scope])
        target.flows.append(self.flow)
        self.emit(f"{how} {target.label};")
        self.flow = before

    @contextlib.contextmanager
    def scope(self) -> Iterator[None]:
        """Ends the scoped variables of a block."""
        self.scoped.append([])
        try:
            yield
            links.release(self, self.scoped[-1])
        finally:
            self.scoped.pop()

    def variable(self, name: str, code: str, of: t.Type) -> Root:
        self.roots[code] = Root(name, code, of, Kind.VARIABLE)
        self.declarations.append(self.roots[code])
        return self.roots[code]

    def hidden(self, of: t.Type) -> Root:
        """Declares a variable that lasts until the end of the statement."""
        self.scoped[-1].append(variable := self.variable("this value", self.temporary(), self.module.declare(of)))
        return variable

    def counter(self) -> str:
        """Declares an integer that starts as zero, and lasts for the whole function."""
        self.declarations.append(f"let mut {(name := self.temporary())} = 0i64;")
        return name

    def tag_of(self, variable: Root) -> str:
        variable.tag = variable.tag or self.counter()
        return variable.tag

    def debt(self, of: t.Type) -> Root:
        """Returns a variable without a value, for the facts of one debt. A loop may meet its statement again."""
        code = f"debt at {self.location.file}:{self.location.line} of {of}"
        self.debts[code] = self.location
        return self.roots.setdefault(code, Root("an object", code, of, Kind.VARIABLE))

    def is_object(self, of: t.Type) -> bool:
        self.module.examine(of)
        return any(part.is_container or self.module.is_changed(part) for part in of.walk())

    def is_attribute(self, name: str) -> bool:
        """Returns whether a Rust name is that of an attribute of the actor."""
        return name in self.module.attributes

    def wrote(self, write: Write) -> None:
        self.module.spend(len(self.flow.writes) / _COPIES_PER_STEP)
        self.flow = replace(self.flow, writes=self.flow.writes | {len(self.writes)})
        self.writes.append(write)
        if moved := [each for each in self.references if each.referent and write.displaces(each.referent.path)]:
            self.give_up(moved)
            raise Consequence

    def give_up(self, references: list[Root]) -> None:
        """Makes references variables in the next pass."""
        for each in references:
            self.module.learn((each.key, "copied"), each.type)

    def facts(self, what: Is, variable: Root | None = None) -> list[Fact]:
        self.module.spend(len(self.flow.facts) / _COPIES_PER_STEP)
        found = (fact for fact in self.flow.facts if fact.what == what)
        return sorted(fact for fact in found if not variable or fact.variable == variable.code)

    def add(self, *facts: Fact) -> None:
        self.flow = replace(self.flow, facts=self.flow.facts.union(facts))

    def forget(self, is_forgotten: Callable[[Fact], bool]) -> None:
        self.flow = replace(self.flow, facts=frozenset(fact for fact in self.flow.facts if not is_forgotten(fact)))

    def resolved(self, place: Place) -> list[tuple[str, Place]]:
        """Returns the places of the original, each with the condition in Rust under which it is there."""
        root = place.root
        linked = [root.links[fact.source.path] for fact in self.facts(Is.LINKED, root)]
        found = [(f"{root.tag} == {link}", target.then(*place.steps)) for link, target in linked]
        if not linked or self.facts(Is.OWNER, root):
            found.append((f"{root.tag} == 0" if linked else "", place))
        return found

    def inherited(self, place: Place) -> tuple[Source, ...]:
        """Returns the sources that the object at a place has because its root is loose."""
        loose = (fact.source for fact in self.facts(Is.LOOSE, place.root))
        return tuple(each._replace(is_deep=each.is_deep and not place.steps) for each in loose)

    def sources(self, value: Value) -> tuple[Source, ...]:
        """Returns the objects that a copy of this value would be a copy of."""
        if not self.is_object(value.type):
            return ()
        if value.place and value.place.root.kind == Kind.CONSTANT:
            return (SOMEWHERE,)
        if value.place:
            return *(Source(each.path) for _, each in self.resolved(value.place)), *self.inherited(value.place)
        return *value.sources, *inside(source for item in value.items or () for source in self.sources(item))

    def take_parameter(self, parameter: Root, *, is_changed: bool) -> None:
        """Records that the function keeps or changes a borrowed parameter. The next pass copies a changed one."""
        self.is_self_contained = False
        if is_changed:
            self.module.learn((self.translated, "changes", parameter.code), parameter.type)
            raise Consequence
