"""The Rust of one function as it is being written: lines, temporaries and checks."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from .._schema import types as t
from .._schema.source import Location, Unsupported

if TYPE_CHECKING:
    from .program import Module

_T = TypeVar("_T")

UNKNOWN: Any = object()
# Longer expressions get a temporary, which keeps them within the checker's limits of nesting.
_CODE_MAX = 120
_TAKEN = t.KEYWORDS | t.UNUSABLE | {"state", "ctx", "id", "handle", "message", "item", "slot"}


def quoted(text: str) -> str:
    """Returns a Rust literal. It escapes brackets, so that they never count as code."""
    return '"' + re.sub(r'[^ -~]|["\\()\[\]]', lambda found: f"\\u{{{ord(found[0]):x}}}", text) + '"'


def _message(cause: str) -> str:
    """Returns the literal from which a node takes the cause of a fault."""
    return quoted(cause.encode(errors="replace").decode().replace("{", "{{").replace("}", "}}"))


class Mismatch(Unsupported):
    """A value has the wrong type. If that holds for only some members of a union, those fault at run time."""


@dataclass(frozen=True)
class Value:
    """A Rust expression that cannot fault and has no effect."""

    code: str
    type: t.Type
    constant: Any = UNKNOWN
    items: tuple[Value, ...] | None = None
    """The items of a tuple or a list that was written out. They take precedence over `code`."""
    owner: str | None = None
    """For a container: the variable, attribute or constant that it belongs to. A new container has none."""
    is_writable: bool = True

    @property
    def atom(self) -> str:
        """The code as an operand or a receiver."""
        outside = self.code
        while (shorter := re.sub(r"\([^()\[\]]*\)|\[[^()\[\]]*\]", "", outside)) != outside:
            outside = shorter
        return f"({self.code})" if re.search(r"^[-!*]| ", outside) else self.code


NOTHING = Value("", t.NONE, None)


class Line(NamedTuple):
    text: str
    origin: int
    """The line of Python."""


class Write(NamedTuple):
    owner: str
    is_replaced: bool
    """Whether it may have put another container in the place of one, as opposed to changing the items."""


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

    def new(self, wanted: str) -> str:
        name, number = wanted, 1
        while name in self._used:
            number += 1
            name = f"{wanted}_{number}"
        self._used.add(name)
        return name


def plain(name: str) -> str:
    return "_".join(re.findall(r"[a-z0-9]+", name.lower()))


class Code:
    def __init__(self, module: Module, location: Location, function: str) -> None:
        self.module = module
        self.file, self.line = location.file, location.line
        self.function = function
        self.lines: list[Line] = []
        self.writes: list[Write] = []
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

    def emit(self, text: str) -> None:
        self.lines.append(Line(text, self.line))

    @contextlib.contextmanager
    def block(self, head: str) -> Iterator[None]:
        self.emit(f"{head} {{")
        yield
        self.emit("}")

    @contextlib.contextmanager
    def aside(self, lines: list[Line] | None = None) -> Iterator[list[Line]]:
        """Collects the lines of a block, for the caller to place."""
        around, self.lines = self.lines, [] if lines is None else lines
        try:
            yield self.lines
        finally:
            self.lines = around

    def let(self, code: str, of: t.Type, *, mutable: bool = False) -> Value:
        name = self.temporary()
        self.emit(f"let {'mut ' * mutable}{name}: {of.rust} = {code};")
        return Value(name, of)

    def typed(self, value: Value) -> Value:
        """Returns a variable with the value, for places where Rust cannot infer the type of a literal."""
        return value if value.code.isidentifier() and value.code != "None" else self.let(value.code, value.type)

    def pure(self, code: str, of: t.Type) -> Value:
        return self.let(code, of) if len(code) > _CODE_MAX else Value(code, of)

    def hold(self, value: Value, *, variables: bool = False) -> Value:
        """Evaluates a value now, so that it can be repeated, and survives changes of the state or of `variables`."""
        if value.constant is not UNKNOWN or value.owner:
            return value
        if value.items is not None:
            return replace(value, items=tuple(self.hold(item, variables=variables) for item in value.items))
        return self.let(value.code, value.type) if variables else self.typed(value)

    def then(self, earlier: list[Value], work: Callable[[], _T]) -> _T:
        """Translates something that Python evaluates after these values. Holds them if it could change them."""
        mark = len(self.writes)
        with self.aside() as lines:
            result = work()
        if writes := self.writes[mark:]:
            for value in earlier:
                if Write(value.owner or "", True) in writes:
                    raise Unsupported(f"`{value.owner}` is replaced while it is in use: split this into two statements")
            earlier[:] = map(self.hold, earlier)
        self.lines += lines
        return result

    def may_fault(self, cause: str, code: str = "fault_clamp_bounds") -> None:
        """Records that the current line can fault."""
        self.module.sites[Site(Location(self.file, self.line), self.function, code, cause)] = None

    def check(self, condition: str, cause: str) -> None:
        self.may_fault(cause)
        self.emit(f"assert!({condition}, {_message(cause)});")

    def fail(self, cause: str) -> None:
        self.may_fault(cause)
        self.emit(f"panic!({_message(cause)});")

    def unwrap(self, option: str, of: t.Type, cause: str) -> Value:
        self.may_fault(cause)
        return self.let(f"match {option} {{ Some(inner) => inner, None => panic!({_message(cause)}) }}", of)
