"""The names in a function: its variables, `self`, and the constants around it."""

from __future__ import annotations

import abc
import ast
import collections
import contextlib
import inspect
from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from types import FunctionType
from typing import TYPE_CHECKING, Any

from .._schema import types as t
from .._schema.classes import Signature, own_members, visible_names
from .._schema.source import Consequence, Location, Unsupported, blamed
from .._schema.trees import tree_of
from . import library, objects, sequences
from .code import UNKNOWN, Code, Target, Value, at_place, loaded, operation, postfix
from .inference import grown
from .places import ITEM, Kind, Place, Root, attribute_code
from .values import as_tuple, assign, constant, items_of, present, storable, variable_type

if TYPE_CHECKING:
    from .program import Module


def stored_names(node: ast.AST) -> Iterator[str]:
    if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
        yield node.id
    elif isinstance(node, ast.comprehension):
        # Its target is private, but a `:=` in a condition assigns to a variable of the function.
        for test in node.ifs:
            yield from stored_names(test)
    else:
        if isinstance(node, ast.MatchAs | ast.ExceptHandler) and node.name:
            yield node.name
        for child in ast.iter_child_nodes(node):
            yield from [child.name] if isinstance(child, ast.FunctionDef) else stored_names(child)


@dataclass
class Result:
    """Where the `return` of an inlined call goes."""

    target: Target
    variable: Root | None
    """`None` if no `return` has a value."""
    declared: t.Type | None
    is_typed: bool = False


@dataclass
class Frame:
    """A Python function that is being translated: the outermost one, or one that is inlined into it."""

    function: FunctionType
    key: Hashable
    """Identifies the call from one pass to the next."""
    self_name: str | None = None
    """The name of the actor, in its methods."""
    result: Result | None = None
    is_library: bool = False
    variables: dict[str, Root | Value] = field(default_factory=dict)
    """A `Value` is a name that is never assigned, and so needs no copy."""
    iterators: dict[str, ast.expr] = field(default_factory=dict)
    """The names of generators and the like, which the next statement uses once."""
    nested: dict[str, ast.FunctionDef] = field(default_factory=dict)
    """The functions that are defined in this one."""
    inner: ast.FunctionDef | None = None
    """The nested function of `function` that is being translated, if any."""
    enclosing: set[str] = field(default_factory=set)
    """For a nested function, the names of the variables around it."""
    hidden: list[dict[str, Root | Value | None]] = field(default_factory=list)
    """The variables that each open comprehension hides."""
    doubtful: set[str] = field(default_factory=set)
    """The names that a statement with an error would have assigned."""
    loops: list[tuple[Target, Target]] = field(default_factory=list)
    """The targets of `break` and `continue`."""

    def __post_init__(self) -> None:
        self.tree = self.inner or tree_of(self.function)
        self.outer: Mapping[str, Any] = visible_names(self.function)
        self.stores = collections.Counter(stored_names(self.tree))
        self.locals = set(self.stores)

    def own_variables(self) -> dict[str, Root | Value]:
        """Returns the variables without those of the open comprehensions, which a nested function does not see."""
        found = dict[str, Root | Value | None](self.variables)
        for hidden in reversed(self.hidden):
            found |= hidden
        return {name: variable for name, variable in found.items() if variable}


class Scope(Code, abc.ABC):
    """The interface through which the modules for expressions descend into the syntax tree. `Body` implements it."""

    def __init__(self, module: Module, signature: Signature) -> None:
        super().__init__(module, signature.function, signature.function.__name__)
        self.signature = signature
        self.frames = [Frame(signature.function, signature.function)]
        self.position: tuple[int | None, ...] = ()
        """Identifies the current node within its function."""
        self.clock_reads = 0
        self.dropped: set[ast.expr] = set()
        """The expressions whose values nothing reads."""
        self.returned: set[ast.expr] = set()
        """The expressions whose values are only returned."""

    @property
    def frame(self) -> Frame:
        return self.frames[-1]

    @abc.abstractmethod
    def expr(self, node: ast.expr, want: t.Type | None = None) -> Value:
        """Translates an expression. `want` guides literals and branches, and the caller converts the result."""

    @abc.abstractmethod
    def condition(self, node: ast.expr) -> Value:
        """Translates an expression of which only the truth matters."""

    @abc.abstractmethod
    def inline(self, function: FunctionType, arguments: dict[str, Value], *, is_method: bool = False) -> Value:
        """Translates the body of a function in place of its call."""

    @abc.abstractmethod
    def call_nested(self, tree: ast.FunctionDef, call: ast.Call) -> Value:
        """Like `inline`, for a function that is defined in the current one."""

    def library(self, name: str, *arguments: Value) -> Value:
        """Inlines a function of the module `library`."""
        function = getattr(library, name)
        try:
            bound = inspect.signature(function).bind(*arguments)
        except TypeError:
            raise Unsupported(f"these arguments of `{name}` are not supported: pass its plain ones") from None
        bound.apply_defaults()
        given = {name: it if isinstance(it, Value) else constant(self, it) for name, it in bound.arguments.items()}
        return self.inline(function, given)

    def needs_context(self) -> None:
        """Only the methods of the actor have `ctx`, so any other function that uses it is inlined into one."""
        self.is_self_contained &= self.frames[0].self_name is not None

    def read_clock(self, reader: FunctionType | None = None) -> None:
        self.clock_reads += 1
        self.module.clock_readers[reader or self.frame.function] = None
        self.needs_context()

    def now(self, *, has_zone: bool, reader: FunctionType | None = None) -> Value:
        """Translates `datetime.now`."""
        self.read_clock(reader)
        (self.module.zone_uses if has_zone else self.module.naive_reads).append(self.location)
        return postfix("ctx.time()", t.TIME)

    def seconds(self, reader: FunctionType | None = None) -> Value:
        """Translates `time.time()`."""
        self.read_clock(reader)
        return replace(operation("ctx.now_us() as f64 / 1e6", t.FLOAT), is_float=True)

    @contextlib.contextmanager
    def at(self, node: ast.expr | ast.stmt | ast.pattern | ast.excepthandler) -> Iterator[None]:
        """Attributes errors and faults to the line of a node. Library code uses the line of the call."""
        around = self.location, self.position
        if not self.frame.is_library:
            self.location = Location(self.frame.function.__code__.co_filename, node.lineno)
        self.position = node.lineno, node.col_offset, node.end_lineno, node.end_col_offset
        try:
            with blamed(self.location):
                self.module.spend(1)
                yield
        finally:
            self.location, self.position = around

    def operands(self, nodes: Sequence[ast.expr], wants: Sequence[t.Type | None] = ()) -> list[Value]:
        """Translates expressions from left to right."""
        values: list[Value] = []
        for at, node in enumerate(nodes):
            value = self.then(values, partial(self.expr, node, wants[at] if at < len(wants) else None))
            values.append(value)
        return values

    def is_self(self, node: ast.expr) -> bool:
        return isinstance(node, ast.Name) and node.id == self.frame.self_name and node.id not in self.frame.variables

    def attribute(self, name: str) -> Value | None:
        """Returns an attribute of the actor."""
        actor = self.module.actor
        if name in actor.invalid:
            raise Consequence
        if not (of := dict(actor.state).get(name)):
            return None
        code = attribute_code(name)
        root = self.roots.setdefault(code, Root(f"`self.{name}`", code, of, Kind.ATTRIBUTE))
        self.reads.append(code)
        return (at_place if self.is_object(of) else loaded)(Place(root), of)

    def static(self, node: ast.expr) -> Any:
        """Returns the object that a global name or one of its attributes stands for, or else `UNKNOWN`."""
        frame = self.frame
        match node:
            case ast.Name(id=name) if name not in (*frame.locals, *frame.enclosing, *frame.variables, frame.self_name):
                if name not in frame.outer and frame.self_name and name in dict(self.module.actor.state):
                    raise Unsupported(f"`{name}` is an attribute: write `{frame.self_name}.{name}`")
                if name not in frame.outer:
                    raise Unsupported(f"`{name}` is not defined: define or import it before the cluster starts")
                return frame.outer[name]
            case ast.Attribute(value=base, attr=name) if (found := self.static(base)) is not UNKNOWN:
                if not hasattr(found, name):
                    raise Unsupported(f"`{ast.unparse(base)}` has no attribute `{name}`: check the spelling")
                return getattr(found, name)
        return UNKNOWN

    def shared(self, node: ast.expr) -> Any:
        """Like `static`, but it also finds a constant of the class through `self`."""
        if isinstance(node, ast.Attribute) and self.is_self(node.value):
            is_attribute = node.attr in dict(self.module.actor.state)
            return UNKNOWN if is_attribute else own_members(self.module.cls).get(node.attr, UNKNOWN)
        return self.static(node)

    def is_assigned(self, name: str) -> bool:
        found = self.frame.variables.get(name)
        return isinstance(found, Value) or (found is not None and found.code in self.flow.assigned)

    def mark_assigned(self, variable: Root) -> None:
        self.flow = replace(self.flow, assigned=self.flow.assigned | {variable.code})

    def read(self, name: str) -> Value:
        if name == self.frame.self_name and name not in self.frame.variables:
            raise Unsupported(f"`{name}` is no value in a handler: pass its attributes, or `{name}.key`")
        if name == "_":
            raise Unsupported("`_` cannot be read: give the variable a name")
        if name in self.frame.iterators or name in self.frame.nested:
            raise Unsupported(f"`{name}` is no value in a handler: call it or loop over it, or write a list")
        if not self.is_assigned(name):
            if name in self.frame.doubtful:
                raise Consequence
            if any(isinstance(each, ast.ExceptHandler) and each.name == name for each in ast.walk(self.frame.tree)):
                raise Unsupported("an exception is no value in a handler: write an `except` for each class")
            raise Unsupported(f"`{name}` may have no value here: assign it before the loop, the `if` or the `match`")
        found = self.frame.variables[name]
        return found if isinstance(found, Value) else self.value_of(found)

    def value_of(self, variable: Root) -> Value:
        place = variable.referent or Place(variable)
        objects.check_readable(self, place.root)
        self.reads.append(variable.code)
        return (at_place if self.is_object(variable.type) else loaded)(place, variable.type)

    def declare(self, name: str, of: t.Type, *, is_inferred: bool, where: Hashable = None) -> Root:
        """Declares a variable. `where` tells apart the variables of loops that have the same name."""
        if name == self.frame.self_name:
            raise Unsupported(f"cannot assign to `{name}`: choose another name")
        key = (self.frame.key, name, where) if is_inferred else None
        variable = self.variable(f"`{name}`", self.name(name), storable(self.inferred(key, of)))
        variable.key = key
        self.frame.variables[name] = variable
        if where:
            self.scoped[-1].append(variable)
        elif self.frame.result:
            # A variable of an inlined function lasts as long as its call, even if a nested block declares it.
            self.scoped[self.frame.result.target.depth].append(variable)
        return variable

    def inferred(self, key: Hashable, of: t.Type) -> t.Type:
        learned = self.module.learned.get(key)
        return self.module.declare(grown(learned, of) if learned else of)

    def assign(self, name: str, value: Value, where: Hashable = None) -> None:
        if isinstance(variable := self.frame.variables.get(name), Value):
            raise Unsupported(f"`{name}` refers to a container that belongs elsewhere: choose another name")
        if variable and not variable.referent:
            self.put(variable, value)
        elif not self.refer(name, value, where, assignments=1):
            self.put(self.declare(name, variable_type(value.type), is_inferred=True, where=where), value)

    def refer(self, name: str, value: Value, where: Hashable = None, *, assignments: int) -> bool:
        """Declares a reference if it can, and the function has no more assignments to the name."""
        place, key = value.place, (self.frame.key, name, where)
        if not place or (key, "copied") in self.module.learned or name == self.frame.self_name:
            return False
        if place.root.kind == Kind.CONSTANT or any(place.root in scope for scope in self.scoped):
            return False
        if self.frame.stores[name] > assignments or not any(part.is_container for part in value.type.walk()):
            return False
        steps = tuple(step._replace(at=self.counter()) if step.name == ITEM else step for step in place.steps)
        reference = Root(
            f"`{name}`", self.name(name), value.type, Kind.VARIABLE, key, referent=Place(place.root, steps)
        )
        for own, given in zip(Place(place.root, steps).indexes, place.indexes, strict=True):
            self.emit(f"{own} = {given};")
        self.frame.variables[name] = self.roots[reference.code] = reference
        self.references.append(reference)
        self.mark_assigned(reference)
        return True

    def put(self, variable: Root, value: Value) -> None:
        if variable.kind == Kind.BORROWED:
            self.take_parameter(variable, is_changed=True)
        self.mark_assigned(variable)
        if variable.key and (of := grown(variable.type, value.type)) != variable.type:
            self.module.learn(variable.key, of)
            raise Consequence
        try:
            assign(self, variable, value, is_named=True)
        except Unsupported as error:
            raise type(error)(f"cannot assign to {variable.name}: {error}") from None

    def unpack(self, value: Value, count: int) -> tuple[Value, ...]:
        value = as_tuple(self, present(self, value))
        if isinstance(value.type, t.List | t.Vector | t.Deque):
            whole = sequences.indexable(self, value)
            size = sequences.length(self, whole).atom
            self.require(f"{size} == {count}", ValueError, f"cannot unpack this number of values into {count} names")
            items = (sequences.load(self, whole, constant(self, at).code) for at in range(count))
            return tuple(self.hold(item, variables=True) for item in items)
        if not isinstance(value.type, t.Tuple) or len(value.type.items) != count:
            raise Unsupported(f"cannot unpack `{value.type}` into {count} names: unpack a tuple of that length")
        return items_of(self, self.hold(value, variables=True))

    @contextlib.contextmanager
    def binding(self, target: ast.expr, value: Value, *, is_private: bool, lasts: bool = False) -> Iterator[None]:
        """Assigns the variables of a loop for its body. Afterwards only those remain that had a value before.

        The variables of a comprehension are private: they hide the function's. With `lasts`, all of them remain.
        """
        names, variables = set(stored_names(target)), self.frame.variables
        fresh = {name for name in names if is_private or not (lasts or self.is_assigned(name))}
        hidden = {name: variables.pop(name, None) for name in fresh}
        (frame := self.frame).hidden.append(hidden if is_private else {})
        try:
            with self.scope():
                self._bind(target, self.hold(value) if fresh != names else value, fresh)
                yield
        finally:
            frame.hidden.pop()
            for name, variable in hidden.items():
                ended = variables.pop(name, None)
                self.references = [each for each in self.references if each is not ended]
                if variable:
                    variables[name] = variable

    def _bind(self, target: ast.expr, value: Value, fresh: set[str]) -> None:
        match target:
            case ast.Name(id="_"):
                pass
            case ast.Name(id=name) if name in fresh and is_row(value):
                self.frame.variables[name] = value
            case ast.Name(id=name):
                self.assign(name, value, self.position if name in fresh else None)
            case ast.Tuple(elts=targets) | ast.List(elts=targets):
                is_pair = value.items is not None and len(value.items) == len(targets)
                parts = value.items if value.items and is_pair else self.unpack(value, len(targets))
                parts = tuple(each if each.place else self.hold(each, variables=True) for each in parts)
                for each, item in zip(targets, parts, strict=True):
                    self._bind(each, item, fresh)
            case _:
                raise Unsupported("this target is not supported in a loop: write names")


def is_row(value: Value) -> bool:
    """Returns whether this is an item of a list that keeps its length. A loop uses such a container in place."""
    if not (value.place and value.place.steps and value.type.is_container):
        return False
    return isinstance(value.place.parent.type, t.List)
