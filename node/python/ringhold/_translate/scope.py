"""The names in a function: its variables, `self`, and the constants around it."""

from __future__ import annotations

import ast
import contextlib
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from .._schema import types as t
from .._schema.classes import Signature, visible_names
from .._schema.source import Location, Unsupported, blamed, location_of
from .code import UNKNOWN, Code, Value, Write
from .values import convert, items_of, owned, present, storable, widened

if TYPE_CHECKING:
    from .program import Module


def stored_names(node: ast.AST) -> Iterator[str]:
    if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
        yield node.id
    elif not isinstance(node, ast.comprehension):
        if isinstance(node, ast.MatchAs) and node.name:
            yield node.name
        for child in ast.iter_child_nodes(node):
            yield from stored_names(child)


def _text_bytes(of: t.Type) -> int:
    return sum(part.size for part in of.walk() if isinstance(part, t.Text))


class Scope(Code):
    def __init__(self, module: Module, signature: Signature, tree: ast.FunctionDef) -> None:
        super().__init__(module, location_of(signature.function), tree.name)
        self.signature = signature
        self.outer = visible_names(signature.function)
        self.self_name: str | None = None
        """The name of the actor, in its methods."""
        self.variables: dict[str, Value] = {}
        self.assigned: set[str] = set()
        """The variables that have a value on every path to the current statement."""
        self.declarations: list[str] = []
        self._locals = set(stored_names(tree))
        self.never_narrowed: set[str] = set()
        """The Rust names of the parameters and unannotated variables, whose sizes of text a user may overlook."""

    def expr(self, node: ast.expr, want: t.Type | None = None) -> Value:
        """Translates an expression. `want` guides literals and branches, and the caller converts the result."""
        raise NotImplementedError

    def condition(self, node: ast.expr) -> Value:
        """Translates an expression of which only the truth matters."""
        raise NotImplementedError

    @contextlib.contextmanager
    def at(self, node: ast.expr | ast.stmt | ast.pattern) -> Iterator[None]:
        """Attributes errors and faults to the line of a node."""
        around, self.line = self.line, node.lineno
        try:
            with blamed(Location(self.file, node.lineno)):
                yield
        finally:
            self.line = around

    def operands(self, nodes: Sequence[ast.expr], wants: Sequence[t.Type | None] = ()) -> list[Value]:
        """Translates expressions from left to right."""
        values: list[Value] = []
        for at, node in enumerate(nodes):
            value = self.then(values, partial(self.expr, node, wants[at] if at < len(wants) else None))
            values.append(value)
        return values

    def is_self(self, node: ast.expr) -> bool:
        return isinstance(node, ast.Name) and node.id == self.self_name and node.id not in self.variables

    def static(self, node: ast.expr) -> Any:
        """Returns the object that a global name or one of its attributes stands for, or else `UNKNOWN`."""
        match node:
            case ast.Name(id=name) if name not in (*self._locals, *self.variables, self.self_name):
                if name not in self.outer and self.self_name and name in dict(self.module.actor.state):
                    raise Unsupported(f"`{name}` is an attribute: write `{self.self_name}.{name}`")
                if name not in self.outer:
                    raise Unsupported(f"`{name}` is not defined: define or import it before the cluster starts")
                return self.outer[name]
            case ast.Attribute(value=base, attr=name) if (found := self.static(base)) is not UNKNOWN:
                if not hasattr(found, name):
                    raise Unsupported(f"`{ast.unparse(base)}` has no attribute `{name}`: check the spelling")
                return getattr(found, name)
        return UNKNOWN

    def read(self, name: str) -> Value:
        if name == self.self_name and name not in self.variables:
            raise Unsupported(f"`{name}` is no value in a handler: pass its attributes, or `{name}.key`")
        if name == "_":
            raise Unsupported("`_` cannot be read: give the variable a name")
        if name not in self.assigned:
            raise Unsupported(f"`{name}` may have no value here: assign it before the loop, the `if` or the `match`")
        return self.variables[name]

    def declare(self, name: str, of: t.Type) -> Value:
        if name == self.self_name:
            raise Unsupported(f"cannot assign to `{name}`: choose another name")
        variable = Value(self.name(name), storable(of), owner=name if of.is_container else None)
        self.declarations.append(f"let mut {variable.code}: {of.rust};")
        self.variables[name] = variable
        return variable

    def assign(self, name: str, value: Value) -> None:
        if not (variable := self.variables.get(name)):
            self.never_narrowed.add((variable := self.declare(name, widened(value.type))).code)
        if variable.code in self.never_narrowed and 0 < _text_bytes(variable.type) < _text_bytes(value.type):
            raise Unsupported(f"`{name}` began as shorter text: begin a variable as `text: Annotated[str, 64] = …`")
        if variable.owner and not self.owns(variable):
            raise Unsupported(f"`{name}` refers to a container that belongs elsewhere: choose another name")
        try:
            code = convert(self, owned(value), variable.type).code
        except Unsupported as error:
            if variable.type.python is int and value.type == t.FLOAT:
                raise Unsupported(f"`{name}` began as an `int`: begin it as a float, as in `{name} = 0.0`") from None
            raise type(error)(f"cannot assign to `{name}`: {error}") from None
        self.emit(f"{variable.code} = {code};")
        self.writes.append(Write(name, True))
        self.assigned.add(name)

    def owns(self, value: Value) -> bool:
        """Returns whether this is a container in a variable of the function's own."""
        return value.is_writable and value.code.isidentifier()

    def unpack(self, value: Value, count: int) -> tuple[Value, ...]:
        value = present(self, value)
        if not isinstance(value.type, t.Tuple) or len(value.type.items) != count:
            raise Unsupported(f"cannot unpack `{value.type}` into {count} names: unpack a tuple of that length")
        return items_of(self, self.hold(value, variables=True))

    @contextlib.contextmanager
    def binding(self, target: ast.expr, value: Value, *, is_private: bool) -> Iterator[None]:
        """Assigns the variables of a loop for its body. Afterwards only those remain that had a value before.

        The variables of a comprehension are private: they hide the function's.
        """
        names = set(stored_names(target))
        fresh = names if is_private else names - self.assigned
        hidden, assigned = {name: self.variables.pop(name, None) for name in fresh}, set(self.assigned)
        self._bind(target, self.hold(value) if fresh != names else value)
        yield
        self.assigned = assigned
        for name, variable in hidden.items():
            self.variables.pop(name, None)
            if variable:
                self.variables[name] = variable

    def _bind(self, target: ast.expr, value: Value) -> None:
        match target:
            case ast.Name(id="_"):
                pass
            case ast.Name(id=name) if value.owner and name not in self.variables:
                # The variable stands for a part of its container.
                self.variables[name] = replace(value, code=f"({value.code})")
                self.assigned.add(name)
            case ast.Name(id=name):
                self.assign(name, value)
            case ast.Tuple(elts=targets) | ast.List(elts=targets):
                for each, item in zip(targets, self.unpack(value, len(targets)), strict=True):
                    self._bind(each, item)
            case _:
                raise Unsupported("this target is not supported in a loop: write names")
