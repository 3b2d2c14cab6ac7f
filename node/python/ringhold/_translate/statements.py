"""Statements, and the calls that are inlined."""

from __future__ import annotations

import ast
import contextlib
import functools
import inspect
import operator
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from types import FunctionType
from typing import TYPE_CHECKING

from .._declare import LATER
from .._schema import hints
from .._schema import types as t
from .._schema.classes import Signature, read_parameters
from .._schema.source import Consequence, Unsupported
from ..errors import SourceError
from . import assignments, attempts, calls, effects, expressions, library, loops, objects, patterns
from .arguments import evaluated
from .code import NOTHING, UNKNOWN, Catcher, Target, Value
from .inference import common, grown
from .places import Effect, Flow, Kind, Root
from .scope import Frame, Result, Scope, stored_names
from .values import outgoing, variable_type

if TYPE_CHECKING:
    from .program import Module

_REFUSED: dict[type, str] = {
    ast.With: "`with` is not supported: remove it",
    ast.FunctionDef: "define a nested function once, without a decorator, and not in a block: or make it a `_method`",
    ast.ClassDef: "nested classes are not supported: move it to the top level",
    ast.Import: "a handler cannot import: move this to the top of the file",
    ast.ImportFrom: "a handler cannot import: move this to the top of the file",
    ast.Global: "a handler cannot change a global: make it an attribute of an actor",
    ast.Nonlocal: "a handler cannot change an outer variable: make it an attribute of an actor",
}


class Body(Scope):
    def __init__(self, module: Module, signature: Signature) -> None:
        super().__init__(module, signature)
        self.is_reachable = True
        self.defers = False
        self.handling: list[tuple[str | None, Catcher]] = []
        """The clauses `except` around the current statement, with their names."""
        self.failures = 0
        """The number of statements that had an error."""

    def expr(self, node: ast.expr, want: t.Type | None = None) -> Value:
        with self.at(node):
            return expressions.expression(self, node, want)

    def condition(self, node: ast.expr) -> Value:
        with self.at(node):
            return expressions.condition(self, node)

    def statements(self, nodes: list[ast.stmt]) -> None:
        for node, following in zip(nodes, [*nodes[1:], None], strict=False):
            if not self.is_reachable:
                return
            frame, catchers, handling = self.frame, self.catchers, len(self.handling)
            try:
                with self.at(node), self.scope():
                    if not self._names_iterator(node, following):
                        self._statement(node)
            except (SourceError, Consequence) as error:
                if isinstance(error, SourceError):
                    self.module.problems.add(error)
                    self.give_up([each for each in self.roots.values() if each.referent])
                self.catchers, self.handling = catchers, self.handling[:handling]
                self._recover(node, frame)

    def _names_iterator(self, node: ast.stmt, following: ast.stmt | None) -> bool:
        """Postpones a generator or the like to its only use, if that is at the start of the next statement."""
        match node, following:
            case ast.Assign(targets=[ast.Name(id=name)], value=value), _ if following and loops.is_lazy(self, value):
                uses = [it for it in ast.walk(self.frame.tree) if isinstance(it, ast.Name) and it.id == name]
                if len(uses) == 2 and any(use is _first_iterated(following) for use in uses):
                    self.frame.iterators[name] = value
                    return True
        return False

    def _recover(self, node: ast.stmt, frame: Frame) -> None:
        """Continues after a statement with an error, so that one run finds all problems and infers all types."""
        self.failures += 1
        self.module.is_complete = False
        frame.doubtful |= set(stored_names(node))
        for _, children in ast.iter_fields(node):
            if isinstance(children, list) and not isinstance(node, ast.FunctionDef | ast.ClassDef):
                self.skip([each for each in children if isinstance(each, ast.stmt)])
                for clause in children:
                    if isinstance(clause, ast.match_case | ast.ExceptHandler):
                        self.skip(clause.body)
        self.is_reachable = not isinstance(node, ast.Return | ast.Raise)

    def skip(self, nodes: list[ast.stmt]) -> None:
        """Checks statements after an error, without a result."""
        if self.failures:
            before, self.is_reachable = self.flow, True
            self.frame.loops.append((self.target(), self.target()))
            self.statements(nodes)
            self.frame.loops.pop()
            self.frame.doubtful |= {name for node in nodes for name in stored_names(node)}
            self.flow = before

    def _statement(self, node: ast.stmt) -> None:
        match node:
            case ast.Pass() | ast.Expr(value=ast.Constant()):
                pass
            case ast.Expr(value=value):
                self.dropped.update(_outcomes(value))
                self.expr(value, t.NONE if isinstance(value, ast.Call) else None)
            case ast.Assign(targets=targets, value=value):
                assignments.assign(self, targets, value)
            case ast.AnnAssign(target=target, annotation=annotation, value=value):
                assignments.annotate(self, target, annotation, value)
            case ast.AugAssign():
                assignments.update(self, node)
            case ast.Delete(targets=targets):
                for each in targets:
                    assignments.delete(self, each)
            case ast.If():
                self._if(node)
            case ast.Match():
                self._match(node)
            case ast.For():
                self._for(node)
            case ast.While():
                self._while(node)
            case ast.Break():
                self.leave(self.frame.loops[-1][0])
            case ast.Continue():
                self.leave(self.frame.loops[-1][1], "continue")
            case ast.Return(value=value):
                self._return(value)
            case ast.Assert(test=test, msg=message):
                attempts.check(self, test, [message] if message else [])
            case ast.FunctionDef(name=name, decorator_list=[]) if self._is_defined_once(node):
                self.frame.nested[name] = node
            case ast.With(
                items=[ast.withitem(context_expr=ast.Call(func=opener, args=classes), optional_vars=None)]
            ) if self.static(opener) is contextlib.suppress:
                handler = ast.copy_location(ast.ExceptHandler(ast.Tuple(classes, ast.Load()), None, []), node)
                attempts.attempt(self, ast.Try(node.body, [handler], [], []))
            case ast.Try():
                attempts.attempt(self, node)
            case ast.Raise(exc=raised):
                attempts.throw(self, raised)
                self.is_reachable = False
            case _:
                raise Unsupported(_REFUSED.get(type(node), "this statement is not supported: write a simpler one"))

    def leave(self, target: Target, how: str = "break") -> None:
        if self.is_reachable:
            self.jump(target, how)
        self.is_reachable = False

    def arrive(self, flows: list[Flow]) -> None:
        """Continues at the point that these paths lead to."""
        self.is_reachable = bool(flows)
        self.flow = functools.reduce(operator.or_, flows) if flows else Flow()

    def _return(self, node: ast.expr | None) -> None:
        is_void = isinstance(annotation := self.frame.tree.returns, ast.Constant) and annotation.value is None
        (self.dropped if is_void else self.returned).update(_outcomes(node))
        if result := self.frame.result:
            self._end_call(result, self.expr(node, result.declared) if node else NOTHING)
        elif isinstance(node, ast.Call) and calls.sending(self, node) == "forward":
            effects.send(self, node, "forward")
            self._end("return;")
        elif self.defers and node and self.static(node) is LATER:
            self._end("return;")
        else:
            want = t.HOLE if self.module.infers_result(self.signature.function) else self.signature.result
            self.give_back(self.expr(node, want) if node else NOTHING)

    def give_back(self, value: Value) -> None:
        if self.module.infers_result(self.signature.function):
            key = self.signature.function, "result"
            if (
                of := common([self.module.learned.get(key, t.HOLE), variable_type(value.type)])
            ) != self.module.learned.get(key):
                self.module.learn(key, of)
                raise Consequence
        for source in self.sources(value):
            root = self.roots.get(source.path[0])
            self.is_self_contained &= source.is_known and root is not None and root.kind == Kind.VARIABLE
        value = outgoing(self, value, self.signature.result)
        if self.defers:
            actor = self.module.actor
            effects.reply(self, value, actor, self.taken_asker, actor.messages.get(self.signature.function.__name__))
        self._end("return;" if self.defers or not value.code else f"return {value.code};")

    def _end(self, code: str) -> None:
        objects.check_settled(self)
        self.emit(code)
        self.is_reachable = False

    def _is_defined_once(self, node: ast.FunctionDef) -> bool:
        return node in self.frame.tree.body and self.frame.stores[node.name] == 1

    def call_nested(self, tree: ast.FunctionDef, call: ast.Call) -> Value:
        """Inlines a nested function. It reads the variables of the function that defines it."""
        names = [each.arg for each in tree.args.args]
        if any(getattr(tree.args, part) for part in ("defaults", "posonlyargs", "kwonlyargs", "vararg", "kwarg")):
            raise Unsupported("a nested function has only plain parameters: make it a `_method`")
        if any(isinstance(each, ast.Yield | ast.YieldFrom) for each in ast.walk(tree)):
            raise Unsupported("a handler cannot yield: return a list")
        if any(frame.inner is tree for frame in self.frames):
            raise Unsupported(f"`{tree.name}` calls itself: write a loop, or send a message")
        form = inspect.Signature([inspect.Parameter(name, inspect.Parameter.POSITIONAL_OR_KEYWORD) for name in names])
        given = evaluated(self, form, {}, call)
        around = next(frame for frame in reversed(self.frames) if tree in frame.tree.body)
        key = self.frame.key, self.position, tuple(each.type for each in given.values())
        frame = Frame(around.function, key, around.self_name, inner=tree, nested=dict(around.nested))
        hidden = frame.locals | set(names)
        frame.variables = {name: it for name, it in around.own_variables().items() if name not in hidden}
        frame.enclosing, frame.doubtful = around.locals - hidden, set(around.doubtful)
        return self._inlined(frame, given, {})

    def inline(self, function: FunctionType, arguments: dict[str, Value], *, is_method: bool = False) -> Value:
        if any(frame.function is function for frame in self.frames):
            raise Unsupported(f"`{function.__name__}` calls itself: write a loop, or send a message")
        key = self.frame.key, self.position, function, tuple(each.type for each in arguments.values())
        frame = Frame(function, key, is_library=function.__module__ == library.__name__)
        frame.self_name = function.__code__.co_varnames[0] if is_method else None
        return self._inlined(
            frame, arguments, {} if frame.is_library else _declared_types(function, self.module, is_method)
        )

    def _inlined(self, frame: Frame, arguments: dict[str, Value], declared: dict[str, t.Type]) -> Value:
        has_value = _has_value(frame.tree)
        variable = self.hidden(t.HOLE) if has_value else None
        frame.result = Result(self.target(), variable, declared.get("return"))
        around, failures = (self.function, self.handling, list(self.references)), self.failures
        self.frames.append(frame)
        self.function, self.handling = self.function if frame.is_library else frame.tree.name, []
        try:
            with self.block(f"{frame.result.target.label}: loop"), self.scope():
                for name, value in arguments.items():
                    self._pass(name, value, declared.get(name))
                self.statements(frame.tree.body)
                if self.is_reachable:
                    self._end_call(frame.result, NOTHING)
        finally:
            self.frames.pop()
            self.function, self.handling, self.references = around
            self.is_reachable = True
        if flows := frame.result.target.flows:
            self.arrive(flows)
        if self.failures > failures:
            raise Consequence
        return self.value_of(variable) if variable and flows else NOTHING

    def _pass(self, name: str, value: Value, declared: t.Type | None) -> None:
        """Binds a parameter of an inlined call. Its type is that of the argument, as in CPython."""
        is_named = value.place and (self.frame.is_library or value.place.root.kind == Kind.CONSTANT)
        is_constant = value.constant is not UNKNOWN and (self.frame.is_library or value.type != t.NONE)
        if name not in self.frame.locals and (is_named or is_constant):
            self.frame.variables[name] = value
        elif not self.refer(name, value, assignments=0):
            self.put(self.declare(name, self._with_declared(value, declared), is_inferred=True), value)

    def _with_declared(self, value: Value, declared: t.Type | None) -> t.Type:
        """Returns the type for a value. An annotation completes that of `None` or of an empty collection."""
        of = variable_type(value.type)
        return grown(of, declared) if declared and t.HOLE in of.walk() else of

    def _end_call(self, result: Result, value: Value) -> None:
        if variable := result.variable:
            if not result.is_typed:
                variable.key = self.frame.key, "return"
                variable.name = f"the result of `{self.frame.tree.name}`"
                variable.type = self.inferred(variable.key, self._with_declared(value, result.declared))
                result.is_typed = True
            self.put(variable, value)
        self.leave(result.target)

    def _match(self, node: ast.Match) -> None:
        """Becomes a chain of `if`, as in `_if`. The last case needs no test if the cases cover the type."""
        subject = self.expr(node.subject)
        if subject.type.is_container:
            raise Unsupported(f"cannot match a whole {subject.type.python.__name__}: match a tuple of its items")
        subject = subject if subject.type == t.NONE else self.hold(subject, variables=True)
        ends: list[Flow] = []
        remaining = patterns.possibilities(subject.type)
        with contextlib.ExitStack() as opened:
            for number, case in enumerate(node.cases):
                with self.at(case.pattern):
                    with self.aside() as lines:
                        head = f"if {self._case(case, subject).atom}"
                    remaining -= set() if case.guard else patterns.covered(self, case.pattern, subject.type)
                    is_else = number > 0 and not (remaining and lines)
                    if not remaining:
                        head = "else" if is_else else ""
                    elif is_else:
                        head = f"else {head}"
                    elif number:
                        opened.enter_context(self.block("else", continues=True))
                    self.lines += lines if remaining else []
                    with (
                        self.block(head, continues=is_else),
                        self._branch(ends),
                        self._capturing(case.pattern, subject),
                    ):
                        self.statements(case.body)
                if not remaining:
                    break
        self.arrive([*ends, self.flow] if remaining else ends)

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
    def _capturing(self, pattern: ast.pattern, subject: Value) -> Iterator[None]:
        """Assigns the names of a pattern. Like those of a loop, the new ones end with the block."""
        names = sorted(set(stored_names(pattern)))
        values = [self.hold(patterns.captured(self, pattern, subject, name)) for name in names]
        with contextlib.ExitStack() as bound:
            for name, value in zip(names, values, strict=True):
                bound.enter_context(self.binding(ast.Name(name, ast.Store()), value, is_private=False))
            yield

    @contextlib.contextmanager
    def _branch(self, ends: list[Flow]) -> Iterator[None]:
        """Adds the end of a block to `ends` if it is reachable, and returns to its start."""
        before = self.flow
        yield
        if self.is_reachable:
            ends.append(self.flow)
        self.flow, self.is_reachable = before, True

    def _if(self, node: ast.If) -> None:
        """An `elif` becomes `else if` unless its condition needs statements."""
        test, opened = self.condition(node.test), 0
        if self.frame.is_library and test.constant is not UNKNOWN:
            # The other branch may be meant for other types.
            self.statements(node.body if test.constant else node.orelse)
            return
        head = f"if {test.atom}"
        is_else = False
        ends: list[Flow] = []
        while True:
            with self.block(head, continues=is_else), self._branch(ends):
                self.statements(node.body)
            match node.orelse:
                case [ast.If() as node]:
                    with self.at(node), self.aside() as lines:
                        head = f"if {self.condition(node.test).atom}"
                    if is_else := not lines:
                        head = f"else {head}"
                    else:
                        self.emit("else {", continues=True)
                        self.lines += lines
                        opened += 1
                case []:
                    ends.append(self.flow)
                    break
                case rest:
                    with self.block("else", continues=True), self._branch(ends):
                        self.statements(rest)
                    break
        for _ in range(opened):
            self.close()
        self.arrive(ends)

    def _for(self, node: ast.For) -> None:
        over = loops.source(self, node.iter)
        if over.order == loops.Order.UNKNOWN:
            raise Unsupported(loops.UNORDERED)

        def turn(again: Target, own: set[str]) -> list[Flow]:
            entry = self.flow
            with loops.looping(self, over, again.label, again) as (_, item):
                with self.binding(node.target, item, is_private=False, lasts=bool(node.orelse)):
                    found = (self.frame.variables.get(name) for name in stored_names(node.target))
                    own.update(each.code for each in found if isinstance(each, Root))
                    self.statements(node.body)
                    self.leave(again, "continue")
            return [entry, *again.flows]

        self._loop(node, turn)

    def _while(self, node: ast.While) -> None:
        mark, clock_reads = len(self.writes), self.clock_reads

        def turn(again: Target, own: set[str]) -> list[Flow]:
            ended = self.target()
            ended.label = again.label
            with self.block(f"{again.label}: loop"), self.scope():
                if (test := self.condition(node.test)).constant is not True:
                    with self.block(f"if !{test.atom}"):
                        self.jump(ended)
                self.statements(node.body)
                self.leave(again, "continue")
            return ended.flows

        self._loop(node, turn)
        if self.clock_reads > clock_reads and all(write.effect != Effect.MOVES for write in self.writes[mark:]):
            raise Unsupported("time stands still during a message, so this loop may never end: write `self.after(…)`")

    def _loop(self, node: ast.For | ast.While, turn: Callable[[Target, set[str]], list[Flow]]) -> None:
        """Translates a loop until the facts at its start include those at the end of a turn.

        `turn` emits it, names the variables for its items, and returns the paths on which it ends without `break`.
        """
        entry, failures = self.flow, self.failures
        while True:
            end, again, own = self.target(), self.target(), set[str]()
            end.label = end.label if node.orelse else again.label
            self.flow, self.is_reachable = entry, True
            self.frame.loops.append((end, again))
            try:
                with self.aside() as lines:
                    exits = turn(again, own)
            finally:
                self.frame.loops.pop()
            facts = objects.carried(self, frozenset().union(*(flow.facts for flow in again.flows)), own)
            if facts <= entry.facts or self.failures > failures:
                break
            entry = replace(entry, facts=entry.facts | facts)
        # Any path that leaves the loop may follow earlier turns.
        earlier = [replace(flow, assigned=frozenset(self.roots), facts=frozenset()) for flow in again.flows]
        self.arrive(exits)
        if node.orelse:
            with self.block(f"{end.label}: loop"):
                self.lines += lines
                self.statements(node.orelse)
                self.leave(end)
        else:
            self.lines += lines
            end.flows += exits
        self.arrive([*end.flows, *earlier] if end.flows else [])


def _outcomes(node: ast.expr | None) -> list[ast.expr]:
    """Returns the parts of an expression that supply its value, and are not tested."""
    match node:
        case ast.IfExp(body=first, orelse=second):
            return _outcomes(first) + _outcomes(second)
        case ast.BoolOp(values=[*_, last]):
            return _outcomes(last)
    return [node] if node else []


def _first_iterated(node: ast.AST | None) -> ast.AST | None:
    """Returns the node that is evaluated first, apart from the names of functions."""
    match node:
        case ast.For(iter=first) | ast.If(test=first) | ast.Call(func=ast.Name(), args=[first, *_]):
            return _first_iterated(first)
        case ast.Call(func=ast.Attribute(value=ast.Constant()), args=[first, *_]) | ast.BinOp(left=first):
            return _first_iterated(first)
        case ast.Assign() | ast.Return() | ast.Expr() | ast.Subscript() | ast.Attribute():
            return _first_iterated(node.value)
        case ast.GeneratorExp() | ast.ListComp() | ast.SetComp() | ast.DictComp():
            return _first_iterated(node.generators[0].iter)
    return node


def _has_value(node: ast.AST) -> bool:
    """Returns whether a function, apart from its nested ones, returns anything but `None`."""
    if isinstance(node, ast.Return):
        return node.value is not None and ast.unparse(node.value) != "None"
    return any(_has_value(each) for each in ast.iter_child_nodes(node) if not isinstance(each, ast.FunctionDef))


def _declared_types(function: FunctionType, module: Module, is_method: bool) -> dict[str, t.Type]:
    """Returns the annotations that are supported. An inlined function needs none."""
    found = {}
    with contextlib.suppress(SourceError):
        for name, hint in read_parameters(function, module.cls if is_method else None)[1].items():
            with contextlib.suppress(Unsupported, SourceError):
                if hints.is_vague(hint):
                    continue
                found[name] = module.declare(hints.read_value(hint))
    return found
