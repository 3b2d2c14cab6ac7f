"""Statements, and whole functions."""

from __future__ import annotations

import ast
import contextlib
import typing
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from .._declare import LATER
from .._schema import hints
from .._schema import types as t
from .._schema.classes import Signature
from .._schema.source import Unsupported
from .._schema.trees import tree_of
from . import calls, dicts, effects, expressions, loops, patterns, sequences
from .code import NOTHING, Line, Value, Write
from .scope import Scope, stored_names
from .values import convert, owned, widened

if TYPE_CHECKING:
    from .program import Module

_REFUSED: dict[type, str] = {
    ast.Try: "`try` is not supported, because an exception undoes the whole message: test with `if` first",
    ast.With: "`with` is not supported: remove it",
    ast.FunctionDef: "nested functions are not supported: move it to the top level, or make it a `_method`",
    ast.ClassDef: "nested classes are not supported: move it to the top level",
    ast.Import: "a handler cannot import: move this to the top of the file",
    ast.ImportFrom: "a handler cannot import: move this to the top of the file",
    ast.Global: "a handler cannot change a global: make it an attribute of an actor",
    ast.Nonlocal: "a handler cannot change an outer variable: make it an attribute of an actor",
}


@dataclass(frozen=True)
class Function:
    """A translated function."""

    name: str
    signature: Signature
    file: str
    lines: list[Line]
    writes: list[Write]
    """Its changes to the state."""
    shared_result: str | None
    """The attribute, parameter or constant whose container it returns. Only a client gets a copy of that."""
    defers: bool
    """Whether it may reply later. It then sends its own replies, and has no result."""


class _Item(NamedTuple):
    """The target `container[index]`, whose index has been evaluated."""

    container: Value
    load: Callable[[], Value]
    store: Callable[[Value], None]


class Body(Scope):
    def __init__(self, module: Module, signature: Signature, tree: ast.FunctionDef) -> None:
        super().__init__(module, signature, tree)
        self.is_reachable = True
        self.shared_result: str | None = None
        self.defers = False
        # For each enclosing loop, the assigned variables at each of its exits.
        self._exits: list[list[set[str]]] = []

    def expr(self, node: ast.expr, want: t.Type | None = None) -> Value:
        with self.at(node):
            return expressions.expression(self, node, want)

    def condition(self, node: ast.expr) -> Value:
        with self.at(node):
            return expressions.condition(self, node)

    def parameter(self, name: str, of: t.Type) -> str:
        """Declares a parameter, and returns it as Rust. A container is borrowed."""
        code = self.name(name)
        if of.is_container:
            self.variables[name] = Value(f"(*{code})", of, owner=name, is_writable=False)
        elif widened(of) == of:
            self.variables[name] = Value(code, of)
            self.never_narrowed.add(code)
        else:
            self.assign(name, Value(code, of))
        self.assigned.add(name)
        return f"{code}: &{of.rust}" if of.is_container else f"mut {code}: {of.rust}"

    def statements(self, nodes: list[ast.stmt]) -> None:
        for node in nodes:
            if self.is_reachable:
                with self.at(node):
                    self._statement(node)

    def _statement(self, node: ast.stmt) -> None:
        match node:
            case ast.Pass() | ast.Expr(value=ast.Constant()):
                pass
            case ast.Expr(value=value):
                self.expr(value)
            case ast.Assign(targets=targets, value=value):
                self._assign(targets, value)
            case ast.AnnAssign(target=target, annotation=annotation, value=value):
                self._annotate(target, annotation)
                if value:
                    self._assign([target], value)
            case ast.AugAssign():
                self._update(node)
            case ast.If():
                self._if(node)
            case ast.Match():
                self._match(node)
            case ast.Delete(targets=targets):
                for each in targets:
                    self._delete(each)
            case ast.For(orelse=[_, *_]) | ast.While(orelse=[_, *_]):
                raise Unsupported("`else` after a loop is not supported: set a `bool` before the `break`")
            case ast.For():
                self._for(node)
            case ast.While():
                self._while(node)
            case ast.Break():
                self._exits[-1].append(set(self.assigned))
                self._leave("break;")
            case ast.Continue():
                self._leave("continue;")
            case ast.Return(value=ast.Call() as call) if calls.sending(self, call) == "forward":
                effects.send(self, call, "forward")
                self._leave("return;")
            case ast.Return(value=value) if self.defers and value and self.static(value) is LATER:
                self._leave("return;")
            case ast.Return(value=value):
                self.give_back(self.expr(value, self.signature.result) if value else NOTHING)
            case ast.Assert(test=test, msg=message):
                self.check(self.condition(test).code, _cause("AssertionError", [message] if message else []))
            case ast.Raise(exc=raised):
                call = raised if isinstance(raised, ast.Call) else ast.Call(raised or ast.Name("Exception"), [], [])
                self.fail(_cause(ast.unparse(call.func), call.args))
                self.is_reachable = False
            case _:
                raise Unsupported(_REFUSED.get(type(node), "this statement is not supported: write a simpler one"))

    def _leave(self, code: str) -> None:
        self.emit(code)
        self.is_reachable = False

    def give_back(self, value: Value) -> None:
        if value.owner and not self.owns(value):
            self.shared_result = value.owner
        value = convert(self, value, self.signature.result)
        if self.defers:
            effects.reply(self, value, self.taken_asker)
        self._leave("return;" if self.defers or not value.code else f"return {value.code};")

    def _annotate(self, target: ast.expr, annotation: ast.expr) -> None:
        if not isinstance(target, ast.Name):
            raise Unsupported("an attribute is declared in the class: move the annotation there")
        text = (
            annotation.value if isinstance(annotation, ast.Constant) and annotation.value else ast.unparse(annotation)
        )
        if hints.qualifier(text, self.outer) is typing.Final and "[" not in str(text):
            return
        of = self.module.declare(hints.read_value(hints.evaluate(text, self.outer)))
        if (self.variables.get(target.id) or self.declare(target.id, of)).type != of:
            raise Unsupported(f"`{target.id}` has another type already: choose another name")

    def _wanted(self, target: ast.expr) -> t.Type | None:
        """Returns the type of a target without evaluating it."""
        match target:
            case ast.Name(id=name) if name in self.variables:
                return self.variables[name].type
            case ast.Attribute(value=base, attr=name) if self.is_self(base):
                return dict(self.module.actor.state).get(name)
            case ast.Subscript(value=base) if isinstance(container := self._wanted(base), t.Container):
                return container.item
        return None

    def _assign(self, targets: list[ast.expr], node: ast.expr) -> None:
        value = self.expr(node, self._wanted(targets[0]) if len(targets) == 1 else None)
        if len(targets) > 1:
            if value.type.is_container:
                raise Unsupported("this would share a container between two names: assign each separately")
            value = self.hold(value, variables=True)
        for target in targets:
            self._store(target, value)

    def _store(self, target: ast.expr, value: Value) -> None:
        match target:
            case ast.Name(id="_"):
                pass
            case ast.Name(id=name):
                self.assign(name, value)
            case ast.Tuple(elts=targets) | ast.List(elts=targets):
                for each, item in zip(targets, self.unpack(value, len(targets)), strict=True):
                    self._store(each, item)
            case ast.Attribute(value=base, attr=name) if self.is_self(base):
                if not (of := self._wanted(target)):
                    raise Unsupported(
                        f"cannot assign to `self.{name}`: declare a new attribute as `name: int` in the class"
                    )
                self.emit(f"state.{t.identifier(name)} = {convert(self, owned(value), of).code};")
                self.writes.append(Write(f"self.{name}", True))
            case ast.Attribute(attr=name):
                raise Unsupported(f"a record is frozen: assign `dataclasses.replace(record, {name}=…)` as a whole")
            case ast.Subscript():
                held = [owned(value)]
                self.then(held, partial(self._item, target)).store(held[0])
            case _:
                raise Unsupported("this target is not supported: assign to names, attributes or items")

    def _item(self, target: ast.Subscript) -> _Item:
        base, index = self.operands([target.value, target.slice])
        if isinstance(base.type, t.Dict):
            container, key = dicts.named(base), self.hold(index)
            return _Item(
                container, partial(dicts.load, self, container, key), partial(dicts.store, self, container, key)
            )
        container = sequences.indexable(self, base)
        at = sequences.position(self, container, index)
        return _Item(
            container, partial(sequences.load, self, container, at), partial(sequences.store, self, container, at)
        )

    def _update(self, node: ast.AugAssign) -> None:
        if not isinstance(node.target, ast.Subscript):
            self._store(node.target, expressions.binary(self, node.op, *self.operands([node.target, node.value])))
            return
        container, load, store = self._item(node.target)
        earlier = [container, load()]
        mark = len(self.writes)
        right = self.then(earlier, partial(self.expr, node.value))
        if isinstance(container.type, t.Deque) and any(each.owner == container.owner for each in self.writes[mark:]):
            raise Unsupported(f"`{container.owner}` is changed while it is in use: split this into two statements")
        store(expressions.binary(self, node.op, earlier[1], right))

    def _delete(self, target: ast.expr) -> None:
        if isinstance(target, ast.Subscript):
            container, key = self.operands([target.value, target.slice])
            if isinstance(container.type, t.Dict):
                dicts.method(self, dicts.named(container), "pop", [key])
                return
        raise Unsupported("`del` removes only the entries of a dict: assign another value")

    def _match(self, node: ast.Match) -> None:
        """Becomes a chain of `if`, as in `_if`. The last case needs no test if the cases cover the type."""
        subject = self.expr(node.subject)
        if subject.type.is_container:
            raise Unsupported(f"cannot match a whole {subject.type.python.__name__}: match a tuple of its items")
        subject = subject if subject.type == t.NONE else self.hold(subject, variables=True)
        before, ends, remaining = set(self.assigned), [], patterns.possibilities(subject.type)
        with contextlib.ExitStack() as opened:
            for number, case in enumerate(node.cases):
                with self.at(case.pattern):
                    with self.aside() as lines:
                        head = f"if {self._case(case, subject).atom}"
                    remaining -= set() if case.guard else patterns.covered(self, case.pattern, subject.type)
                    if not remaining:
                        head = "else" if number else ""
                    elif lines and number:
                        opened.enter_context(self.block("else"))
                    elif number:
                        head = f"else {head}"
                    self.lines += lines if remaining else []
                    with self.block(head), self._capturing(case.pattern, subject) as fresh:
                        ends += [end - fresh for end in self._branch(case.body, self.assigned)]
                if not remaining:
                    break
        self._join([*ends, before] if remaining else ends)

    def _case(self, case: ast.match_case, subject: Value) -> Value:
        if not patterns.can_match(self, case.pattern, subject):
            raise Unsupported(f"this pattern can never match `{subject.type}`: remove it")
        tests = [partial(patterns.test, self, case.pattern, subject)]
        if case.guard:
            tests.append(partial(self._guard, case.pattern, case.guard, subject))
        return expressions.lazily(self, True, tests)

    def _guard(self, pattern: ast.pattern, guard: ast.expr, subject: Value) -> Value:
        with self._capturing(pattern, subject):
            return self.hold(self.condition(guard))

    @contextlib.contextmanager
    def _capturing(self, pattern: ast.pattern, subject: Value) -> Iterator[set[str]]:
        """Assigns the names of a pattern, and yields those that are new. Like a loop's, they end with the block."""
        names = sorted(set(stored_names(pattern)))
        values = [self.hold(patterns.captured(self, pattern, subject, name)) for name in names]
        fresh, exits = set(names) - self.assigned, self._exits[-1] if self._exits else []
        mark = len(exits)
        with contextlib.ExitStack() as bound:
            for name, value in zip(names, values, strict=True):
                bound.enter_context(self.binding(ast.Name(name, ast.Store()), value, is_private=False))
            yield fresh
        exits[mark:] = [each - fresh for each in exits[mark:]]

    def _if(self, node: ast.If) -> None:
        """An `elif` becomes `else if` unless its condition needs statements."""
        head, opened, ends = f"if {self.condition(node.test).atom}", 0, []
        before = set(self.assigned)
        while True:
            with self.block(head):
                ends += self._branch(node.body, before)
            match node.orelse:
                case [ast.If() as node]:
                    with self.at(node), self.aside() as lines:
                        head = f"if {self.condition(node.test).atom}"
                    if lines:
                        self.emit("else {")
                        self.lines += lines
                        opened += 1
                    else:
                        head = f"else {head}"
                case []:
                    ends.append(before)
                    break
                case rest:
                    with self.block("else"):
                        ends += self._branch(rest, before)
                    break
        for _ in range(opened):
            self.emit("}")
        self._join(ends)

    def _branch(self, nodes: list[ast.stmt], before: set[str]) -> list[set[str]]:
        """Translates statements, and returns the variables at their end, unless that is unreachable."""
        self.assigned = set(before)
        self.statements(nodes)
        ends = [self.assigned] if self.is_reachable else []
        self.assigned, self.is_reachable = set(before), True
        return ends

    def _join(self, ends: list[set[str]]) -> None:
        self.is_reachable = bool(ends)
        self.assigned = set.intersection(*ends) if ends else set()

    def _for(self, node: ast.For) -> None:
        over = loops.source(self, node.iter)
        self._exits.append([])
        with loops.looping(self, over) as (_, item), self.binding(node.target, item, is_private=False):
            self._branch(node.body, self.assigned)
        self._exits.pop()

    def _while(self, node: ast.While) -> None:
        self._exits.append([])
        with self.block("loop"):
            if (test := self.condition(node.test)).constant is not True:
                self.emit(f"if !{test.atom} {{ break; }}")
                self._exits[-1].append(set(self.assigned))
            self._branch(node.body, self.assigned)
        self._join(self._exits.pop())


def _cause(name: str, arguments: list[ast.expr]) -> str:
    """Describes an exception. Its arguments are not evaluated."""
    match arguments:
        case [ast.Constant(value=str(text))]:
            return f"{name}: {text}"
    return name


def translate(module: Module, name: str, signature: Signature, is_method: bool, receiver: t.Type | None) -> Function:
    tree = tree_of(signature.function)
    body = Body(module, signature, tree)
    first = next((each.arg for each in (*tree.args.posonlyargs, *tree.args.args)), "")
    body.self_name = first if is_method else None
    with body.at(tree):
        deferrals = effects.deferrals(module, signature.function) if is_method else set()
        body.defers = bool(deferrals)
        if "asker" in deferrals:
            body.taken_asker = body.let("None", t.Option(t.Asker(signature.result)), mutable=True)
        if body.defers and all(
            each.signature.function is not signature.function for each in module.actor.messages.values()
        ):
            raise Unsupported("only a public method can reply later: move `asker` or `forward` there")
        parameters = ["state: &mut State", "ctx: &mut Context"] * is_method
        parameters += [
            body.parameter(*each) for each in [*([(first, receiver)] if receiver else []), *signature.parameters]
        ]
        body.statements(tree.body)
        if body.is_reachable and t.NONE in signature.result.members:
            body.give_back(NOTHING)
        elif body.is_reachable:
            if not any(isinstance(node, ast.Return) for node in ast.walk(tree)):
                raise Unsupported(f"`{tree.name}` returns nothing: add a `return`, or annotate it with `-> None`")
            body.fail(f"TypeError: the function ended without returning `{signature.result}`")
    result = "" if signature.result == t.NONE or body.defers else f" -> {signature.result.rust}"
    head = [f"fn {name}({', '.join(parameters)}){result} {{", *body.declarations]
    lines = [*(Line(text, tree.lineno) for text in head), *body.lines, Line("}", tree.lineno)]
    writes = [write for write in dict.fromkeys(body.writes) if write.owner.startswith("self.")]
    return Function(name, signature, body.file, lines, writes, body.shared_result, body.defers)
