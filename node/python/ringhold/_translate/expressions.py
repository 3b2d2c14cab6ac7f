"""Expressions."""

from __future__ import annotations

import ast
from collections.abc import Callable, Sequence
from functools import partial

from .._schema import hints
from .._schema import types as t
from .._schema.source import Unsupported
from . import calls, compare, dicts, effects, loops, numbers, sequences, texts, times
from .code import NOTHING, UNKNOWN, Mismatch, Value
from .scope import Scope
from .values import (
    Arm,
    by_case,
    choose,
    constant,
    convert,
    integer,
    items_of,
    make_dict,
    make_list,
    make_tuple,
    number,
    owned,
    present,
    storable,
    truth,
    widened,
)

OPERATORS: dict[type, str] = {
    ast.Add: "+",
    ast.Sub: "-",
    ast.Mult: "*",
    ast.Div: "/",
    ast.FloorDiv: "//",
    ast.Mod: "%",
    ast.Pow: "**",
    ast.LShift: "<<",
    ast.RShift: ">>",
    ast.BitAnd: "&",
    ast.BitOr: "|",
    ast.BitXor: "^",
}
_ORDERS: dict[type, str] = {ast.Lt: "<", ast.LtE: "<=", ast.Gt: ">", ast.GtE: ">="}
_REFUSED: dict[type, str] = {
    ast.DictComp: "dict comprehensions are not supported: fill the dict in a loop",
    ast.Set: "sets are not supported: use a tuple or a list",
    ast.SetComp: "sets are not supported: use a tuple or a list",
    ast.GeneratorExp: "a generator is supported only in `sum`, `min`, `max`, `any` and `all`: write a loop",
    ast.FormattedValue: "format options are not supported: write only the value between the braces",
    ast.Lambda: "a lambda is supported only as the `key` of `min` and `max`: write a function with annotations",
    ast.NamedExpr: "`:=` is not supported: write an assignment before this statement",
    ast.Slice: "slices are not supported: loop over a `range` of indexes",
    ast.Starred: "`*` is not supported here: write out the items",
}


def expression(s: Scope, node: ast.expr, want: t.Type | None) -> Value:
    if isinstance(node, ast.Name | ast.Attribute) and (found := s.static(node)) is not UNKNOWN:
        return constant(s, found, f"`{ast.unparse(node)}`")
    match node:
        case ast.Constant(value=value):
            return constant(s, value)
        case ast.Name(id=name):
            return s.read(name)
        case ast.Attribute(value=base, attr=name):
            return _attribute(s, base, name)
        case ast.Subscript(value=base, slice=index):
            container, key = s.operands([base, index])
            return (dicts.load if isinstance(container.type, t.Dict) else sequences.subscript)(s, container, key)
        case ast.Call():
            return calls.call(s, node, want)
        case ast.BinOp(left=ast.List(elts=[item]), op=ast.Mult(), right=count):
            return _repeated(s, item, count, want)
        case ast.BinOp(left=left, op=op, right=right):
            return binary(s, op, *s.operands([left, right]))
        case ast.UnaryOp(op=ast.Not(), operand=operand):
            return _negated(s, s.condition(operand))
        case ast.UnaryOp(op=op, operand=operand):
            return _unary(s, op, s.expr(operand))
        case ast.BoolOp(op=op, values=operands):
            return lazily(s, isinstance(op, ast.And), [partial(_boolean, s, each) for each in operands])
        case ast.Compare():
            return _chain(s, s.expr(node.left), node.ops, node.comparators)
        case ast.IfExp():
            return _conditional(s, node, want)
        case ast.Tuple(elts=items):
            inner = next((each for each in (want.members if want else ()) if isinstance(each, t.Tuple)), None)
            return make_tuple(s.operands(items, inner.items if inner else ()))
        case ast.List(elts=items):
            item_type = want.item if isinstance(want, t.List) else None
            return make_list([owned(each) for each in s.operands(items, [item_type] * len(items))], item_type)
        case ast.ListComp():
            return loops.comprehension(s, node, want)
        case ast.Dict(keys=keys, values=items):
            return _dict(s, keys, items, want)
        case ast.JoinedStr(values=parts):
            return texts.joined(s, s.operands(parts))
        case ast.FormattedValue(value=inner, conversion=-1, format_spec=None):
            return texts.formatted(s, s.expr(inner))
    raise Unsupported(_REFUSED.get(type(node), "this expression is not supported: write a simpler one"))


def _dict(s: Scope, keys: list[ast.expr | None], items: list[ast.expr], want: t.Type | None) -> Value:
    if not isinstance(want, t.Dict):
        raise Unsupported(dicts.NO_SIZE)
    if not all(keys):
        raise Unsupported("`**` is not supported: write out the entries")
    nodes = [node for pair in zip(keys, items, strict=True) for node in pair if node]
    values = s.operands(nodes, [want.key, want.item] * len(items))
    return make_dict(s, zip(values[::2], values[1::2], strict=True), want)


def condition(s: Scope, node: ast.expr) -> Value:
    if isinstance(node, ast.BoolOp):
        return lazily(s, isinstance(node.op, ast.And), [partial(s.condition, each) for each in node.values])
    return truth(s, s.expr(node))


def binary(s: Scope, operator: ast.operator, left: Value, right: Value) -> Value:
    if not (op := OPERATORS.get(type(operator))):
        raise Unsupported("`@` is not supported: write a loop")
    is_text = any({member.python for member in each.type.members} - {type(None)} == {str} for each in (left, right))
    if is_text and op == "+":
        return texts.joined(s, [left, right])
    if is_text or any(each.type.python in (list, tuple, dict) for each in (left, right)):
        raise Unsupported(f"this `{op}` is not supported for collections or text: write a loop, or `[0] * N`")
    if value := numbers.folded(s, op, left, right):
        return value
    return (times.binary if times.is_time(left) or times.is_time(right) else numbers.binary)(s, op, left, right)


def _unary(s: Scope, op: ast.unaryop, value: Value) -> Value:
    if isinstance(op, ast.Invert):
        return s.pure(f"!{integer(s, value).atom}", t.INT)
    if isinstance(op, ast.UAdd):
        return number(s, value)
    if t.DELTA in value.type.members:
        return times.duration(numbers.negative(s, times.micros(convert(s, value, t.DELTA))))
    return numbers.negative(s, value)


def _negated(s: Scope, value: Value) -> Value:
    return s.pure(f"!{value.atom}", t.BOOL) if value.constant is UNKNOWN else constant(s, not value.constant)


def _attribute(s: Scope, base: ast.expr, name: str) -> Value:
    if s.is_self(base) and (of := dict(s.module.actor.state).get(name)):
        return Value(f"state.{t.identifier(name)}", of, owner=f"self.{name}" if of.is_container else None)
    if (member := calls.own_member(s, base, name)) is None:
        return by_case(s, s.expr(base), lambda value: _field(s, value, name))
    if isinstance(member, property):
        return calls.helper(s, member.fget, is_method=True)
    if member is not UNKNOWN:
        return member if member is NOTHING else constant(s, member, f"`self.{name}`")
    if value := effects.attribute(s, name):
        return value
    raise Unsupported(f"`{s.module.cls.__name__}` has no attribute `{name}`: declare it in the class, as `{name}: int`")


def _field(s: Scope, value: Value, name: str) -> Value:
    of = value.type
    if isinstance(of, t.Record) and name in dict(of.fields):
        return items_of(s, value)[list(dict(of.fields)).index(name)]
    if isinstance(of, t.Enum) and name in ("name", "value"):
        subject = s.hold(value).code
        arms: list[Arm] = [(f"{constant(s, each).code} =>", [], constant(s, getattr(each, name))) for each in of.cls]
        return choose(s, arms, None, f"match {subject}")
    if isinstance(of, t.Named) and isinstance(member := hints.inherited(of.cls, name), property):
        return calls.helper(s, member.fget, receiver=value)
    if isinstance(of, t.Deque) and name == "maxlen":
        return constant(s, of.size)
    if of in (t.TIME, t.DELTA):
        return times.attribute(s, value, name)
    raise Mismatch(f"`{of}` has no attribute `{name}` in a handler: check the spelling, or add it to a record")


def _repeated(s: Scope, item: ast.expr, count: ast.expr, want: t.Type | None) -> Value:
    value, size = s.operands([item, count], [want.item if isinstance(want, t.List) else None])
    if value.type.is_container:
        raise Unsupported("the rows would be one shared list: write `[[0] * N for _ in range(M)]`")
    if type(size.constant) is not int or not 1 <= size.constant <= hints.ITEMS_MAX:
        raise Unsupported(f"a list needs a constant length: write a number from 1 to {hints.ITEMS_MAX:,}")
    of = t.List(want.item if isinstance(want, t.List) else storable(widened(value.type)), size.constant)
    return Value(f"[{convert(s, value, of.item).code}; {of.size}]", of)


def _boolean(s: Scope, node: ast.expr) -> Value:
    if (value := s.expr(node)).type != t.BOOL:
        raise Unsupported("outside a condition, `and` and `or` need `bool`s: write `a if condition else b`")
    return value


def lazily(s: Scope, is_and: bool, operands: Sequence[Callable[[], Value]]) -> Value:
    """Translates `and` or `or`. An operand is evaluated only if the earlier ones do not decide."""
    result = operands[0]()
    for operand in operands[1:]:
        with s.aside() as lines:
            value = operand()
        if not lines:
            result = s.pure(f"{result.atom} {'&&' if is_and else '||'} {value.atom}", t.BOOL)
            continue
        result = s.let(result.code, t.BOOL, mutable=True)
        with s.block(f"if {'' if is_and else '!'}{result.code}"):
            s.lines += lines
            s.emit(f"{result.code} = {value.code};")
    return result


def _chain(s: Scope, left: Value, ops: Sequence[ast.cmpop], nodes: Sequence[ast.expr]) -> Value:
    """Translates `a < b < c`, which evaluates `b` once, and `c` only if needed."""
    node, earlier = nodes[0], [left]
    if isinstance(node, ast.Dict):
        raise Unsupported("cannot compare with a dict in braces: write `not …`, or test a tuple of keys")
    if isinstance(ops[0], ast.In | ast.NotIn):
        if isinstance(node, ast.Call) and s.static(node.func) is range:
            raise Unsupported("`in range(…)` is not supported: write `low <= x < high`")
        node = ast.copy_location(ast.Tuple(node.elts), node) if isinstance(node, ast.Set | ast.List) else node
    right = s.then(earlier, partial(s.expr, node))
    if len(ops) == 1:
        return _compared(s, ops[0], earlier[0], right)
    right = s.hold(right)
    return lazily(
        s, True, [partial(_compared, s, ops[0], earlier[0], right), partial(_chain, s, right, ops[1:], nodes[1:])]
    )


def _compared(s: Scope, op: ast.cmpop, a: Value, b: Value) -> Value:
    if type(op) in _ORDERS:
        return compare.order(s, _ORDERS[type(op)], a, b)
    if isinstance(op, ast.Eq | ast.NotEq):
        result = compare.equal(s, a, b)
    elif isinstance(op, ast.Is | ast.IsNot):
        result = compare.identical(s, a, b)
    elif isinstance((b := present(s, b)).type, t.Dict):
        result = dicts.contains(s, b, a)
    elif any(member.python is str for member in b.type.members):
        result = texts.has(s, b, a)
    elif b.type.python is tuple and b.type.parts:
        a = s.hold(a)
        result = lazily(s, False, [partial(compare.equal, s, a, item, is_item=True) for item in items_of(s, s.hold(b))])
    else:
        result = Value(f"{loops.search(s, b, a, counts=False).code} >= 0", t.BOOL)
    return _negated(s, result) if isinstance(op, ast.NotEq | ast.IsNot | ast.NotIn) else result


def _conditional(s: Scope, node: ast.IfExp, want: t.Type | None) -> Value:
    arms: list[Arm] = []
    for head, branch in ((f"if {s.condition(node.test).atom}", node.body), ("else", node.orelse)):
        with s.aside() as lines:
            arms.append((head, lines, s.expr(branch, want)))
    return choose(s, arms, want)
