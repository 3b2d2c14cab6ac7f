"""Expressions."""

from __future__ import annotations

import ast
import collections
import enum
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

from .._schema import hints
from .._schema import types as t
from .._schema.source import Unsupported
from . import (
    calls,
    compare,
    consumers,
    decimals,
    dicts,
    effects,
    formats,
    loops,
    numbers,
    regexes,
    sequences,
    texts,
    times,
)
from .arguments import bind
from .code import NOTHING, UNKNOWN, Mismatch, Value, chained, operation, postfix
from .places import inner
from .scope import Scope
from .values import (
    Arm,
    by_case,
    by_member,
    check_length,
    choose,
    common_type,
    constant,
    convert,
    integer,
    items_of,
    make_collection,
    make_entries,
    make_list,
    make_tuple,
    number,
    present,
    truth,
    variable_type,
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
_SET_OPERATIONS = {"|": "union", "&": "intersection", "-": "difference", "^": "symmetric_difference"}
_COMPREHENSIONS: dict[type, type] = {ast.ListComp: list, ast.SetComp: set, ast.DictComp: dict}
_REFUSED: dict[type, str] = {
    ast.GeneratorExp: "a generator is no value in a handler: pass it to a function such as `sum`, or write a list",
    ast.Lambda: "a lambda is supported only as a `key`: write a function",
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
            return _subscript(s, base, index, want)
        case ast.Call():
            return calls.call(s, node, want)
        case ast.BinOp(left=ast.List(elts=[item]), op=ast.Mult(), right=count):
            return _repeated(s, item, count, want)
        case ast.BinOp(left=ast.Call(func=function, args=[digits, ast.Constant(16)]), op=ast.Mod(), right=modulus) if (
            s.static(function) is int
        ):
            # A whole digest exceeds 64 bits.
            text, divisor = s.operands([digits, modulus])
            return s.library("parse_hex", texts.variable(s, text), integer(s, divisor))
        case ast.BinOp(left=left, op=op, right=right):
            values = [_operand(s, left)]
            last = s.then(values, partial(_operand, s, right))
            if _is_keys(left) or _is_keys(right):
                # A view takes any collection as its other operand.
                values[0], last = (consumers.collect(s, each, set) for each in (values[0], last))
            return binary(s, op, values[0], last, want)
        case ast.UnaryOp(op=ast.Not(), operand=operand):
            return _negated(s, s.condition(operand))
        case ast.UnaryOp(op=op, operand=operand):
            return _unary(s, op, s.expr(operand))
        case ast.BoolOp(op=op, values=operands):
            return _either(s, isinstance(op, ast.And), operands, want)
        case ast.NamedExpr(target=ast.Name(id=name), value=assigned):
            s.assign(name, s.expr(assigned))
            return s.read(name)
        case ast.Compare():
            return _chain(s, _operand(s, node.left), node.ops, node.comparators)
        case ast.IfExp():
            return _conditional(s, node, want)
        case ast.List(elts=items) | ast.Tuple(elts=items) if any(isinstance(each, ast.Starred) for each in items):
            return _spread(s, items, list if isinstance(node, ast.List) else tuple, want)
        case ast.Set(elts=items) if any(isinstance(each, ast.Starred) for each in items):
            return _spread(s, items, set, want)
        case ast.Tuple(elts=items):
            wanted = _member(want, tuple)
            return make_tuple(s.operands(items, wanted.items if isinstance(wanted, t.Tuple) else ()))
        case ast.List(elts=items):
            item_type = wanted.parts[0] if (wanted := _member(want, list)) else None
            return make_list(s, s.operands(items, [item_type] * len(items)), item_type)
        case ast.Set(elts=items):
            values = s.operands(items)
            if all(each.constant is not UNKNOWN for each in values):
                return replace(constant(s, {each.constant for each in values}), sources=())
            return make_collection(s, t.Set(variable_type(common_type(values)), len(values)), values)
        case ast.ListComp() | ast.SetComp() | ast.DictComp():
            return consumers.collect(s, node, _COMPREHENSIONS[type(node)], want)
        case ast.Dict(keys=keys, values=items):
            return _dict(s, keys, items, want)
        case ast.JoinedStr(values=parts):
            return texts.joined(s, s.operands(parts))
        case ast.FormattedValue(value=shown, conversion=conversion, format_spec=options):
            field, specification = s.expr(shown), s.expr(options).constant if options else ""
            if specification is UNKNOWN:
                raise Unsupported("a format must be constant: write it out, as in `{x:.2f}`")
            return formats.formatted(s, field, specification, chr(conversion) if conversion > 0 else "")
    raise Unsupported(_REFUSED.get(type(node), "this expression is not supported: write a simpler one"))


def _member(want: t.Type | None, cls: type) -> t.Type | None:
    return next((each for each in want.members if each.python is cls), None) if want else None


def _operand(s: Scope, node: ast.expr) -> Value:
    """Like any expression, but the `keys()` of a dict count as a set."""
    return consumers.collect(s, node, set) if _is_keys(node) else s.expr(node)


def _is_keys(node: ast.expr) -> bool:
    return isinstance(node, ast.Call) and getattr(node.func, "attr", "") == "keys" and not node.args


def _subscript(s: Scope, base: ast.expr, index: ast.expr, want: t.Type | None) -> Value:
    if isinstance(members := s.static(base), enum.EnumType):
        return calls.member_of(s, members, s.expr(index), is_named=True)
    if isinstance(index, ast.Slice):
        nodes = [each or ast.copy_location(ast.Constant(None), base) for each in (index.lower, index.upper, index.step)]
        whole, start, stop, step = s.operands([base, *nodes])
        if issubclass(inner(whole.type).python, str):
            return texts.sliced(s, whole, start, stop, step)
        return sequences.sliced(s, whole, start, stop, step, want)
    container, key = s.operands([base, index])
    if issubclass(inner(container.type).python, str):
        return texts.subscript(s, container, key)
    if isinstance(container.type.members[0], regexes.Match):
        return by_case(s, present(s, container), lambda match: regexes.method(s, match, "group", [key]))
    if isinstance(of := inner(container.type), t.Entries):
        return items_of(s, present(s, container))[of.keys.index(key_of(of, key))]
    return (dicts.load if isinstance(inner(container.type), t.Dict) else sequences.subscript)(s, container, key)


def key_of(of: t.Entries, key: Value) -> str:
    if key.constant not in of.keys:
        raise Unsupported(
            f"the values of this dict have several types: write one of its keys, such as `{of.keys[0]!r}`"
        )
    return str(key.constant)


def _spread(s: Scope, items: list[ast.expr], cls: type, want: t.Type | None) -> Value:
    """Translates a list, a tuple or a set with `*`."""
    order = loops.Order.UNKNOWN if cls is set else loops.Order.DEFINED
    made = [make_list(s, [])]
    for each in items:
        if isinstance(each, ast.Starred):
            more = s.then(made, partial(consumers.collect, s, each.value, list, order=order))
        else:
            more = make_list(s, [s.then(made, partial(s.expr, each))])
        made = [sequences.joined(s, made[0], more, None)]
    return consumers.collect(s, made[0], cls, want)


def _dict(s: Scope, keys: list[ast.expr | None], items: list[ast.expr], want: t.Type | None) -> Value:
    if None in keys:
        at = len(keys) - 1 if keys[-1] is None else max(at for at, key in enumerate(keys) if key is None) + 1
        earlier = [_dict(s, keys[:at], items[:at], None)]
        later = partial(s.expr, items[at]) if keys[at] is None else partial(_dict, s, keys[at:], items[at:], None)
        last = s.then(earlier, later)
        return s.library("merged", earlier[0], last)
    members = want.members if want else ()
    wanted = next((each for each in members if isinstance(each, t.Dict)), None)
    names = [key.value for key in keys if isinstance(key, ast.Constant) and type(key.value) is str]
    if len(names) == len(keys):
        for member in members:
            if isinstance(member, t.Entries) and set(member.keys) == set(names):
                return make_entries(s, names, s.operands(items, [dict(member.fields)[name] for name in names]), member)
    nodes = [node for pair in zip(keys, items, strict=True) for node in pair if node]
    values = s.operands(nodes, wanted.parts * len(items) if wanted else ())
    if wanted:
        return make_collection(s, replace(wanted, cls=dict), values[1::2], values[::2])
    has_names = bool(names) and len(names) == len(keys)
    try:
        if has_names and want == t.HOLE and all(map(str.isidentifier, names)):
            return make_entries(s, names, values[1::2])
        key, item = (variable_type(common_type(each)) if each else t.HOLE for each in (values[::2], values[1::2]))
    except Unsupported:
        if not has_names:
            raise
        return make_entries(s, names, values[1::2])
    return make_collection(s, s.module.declare(t.Dict(item, len(keys) or t.GROWS, key)), values[1::2], values[::2])


def condition(s: Scope, node: ast.expr) -> Value:
    if isinstance(node, ast.BoolOp):
        return lazily(s, isinstance(node.op, ast.And), [partial(s.condition, each) for each in node.values])
    return truth(s, s.expr(node))


def binary(s: Scope, operator: ast.operator, left: Value, right: Value, want: t.Type | None = None) -> Value:
    if not (op := OPERATORS.get(type(operator))):
        raise Unsupported("`@` is not supported: write a loop")
    a, b = inner(left.type), inner(right.type)
    if issubclass(a.python, str) or issubclass(b.python, str):
        if op == "*":
            text, count = (left, right) if issubclass(a.python, str) else (right, left)
            if text.constant is not UNKNOWN and isinstance(count.constant, int):
                check_length(len(text.constant) * count.constant)
            return numbers.folded(s, op, text, count) or s.library("repeat_text", present(s, text), integer(s, count))
        if op == "%" and type(left.constant) is str:
            return formats.percent(s, left.constant, right)
        if op != "+":
            raise Unsupported(f"`{op}` is not supported for text: write an f-string")
        return texts.joined(s, [left, right])
    if isinstance(a, t.Set) and isinstance(b, t.Set) and op in _SET_OPERATIONS:
        return dicts.method(s, left, _SET_OPERATIONS[op], [present(s, right)], want)
    if op == "|" and a.python is b.python is dict:
        return s.library("merged", present(s, left), present(s, right))
    if op == "+" and a.python in (list, tuple):
        return sequences.joined(s, left, right, want)
    if op == "*" and a.python is list and not s.is_object(a.parts[0]):
        return s.library("repeat", present(s, left), integer(s, right))
    if any(each.is_container or each.python is tuple for each in (a, b)):
        raise Unsupported(f"`{a} {op} {b}` is not supported: write a loop or a comprehension")
    if value := numbers.folded(s, op, left, right):
        return value
    if decimals.is_decimal(left, right):
        return decimals.binary(s, op, left, right)
    return (times.binary if times.is_time(left) or times.is_time(right) else numbers.binary)(s, op, left, right)


def _unary(s: Scope, op: ast.unaryop, value: Value) -> Value:
    if isinstance(op, ast.Invert):
        return s.pure(operation("!{}", t.INT, integer(s, value)))
    if decimals.is_decimal(value):
        return decimals.signed(s, "+" if isinstance(op, ast.UAdd) else "-", value)
    if isinstance(op, ast.UAdd):
        return number(s, value)
    if t.DELTA in value.type.members:
        return times.duration(numbers.negative(s, times.micros(convert(s, value, t.DELTA))))
    return numbers.negative(s, value)


def _negated(s: Scope, value: Value) -> Value:
    return s.pure(operation("!{}", t.BOOL, value)) if value.constant is UNKNOWN else constant(s, not value.constant)


def _attribute(s: Scope, base: ast.expr, name: str) -> Value:
    if s.is_self(base) and (value := s.attribute(name)):
        return value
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
    if isinstance(of, t.Record) and not isinstance(of, t.Entries | regexes.Match) and name in dict(of.fields):
        return items_of(s, value)[list(dict(of.fields)).index(name)]
    if isinstance(of, t.Enum) and name in ("name", "value"):
        return by_member(s, value, lambda member: getattr(member, name))
    if isinstance(of, t.Named) and isinstance(member := hints.inherited(of.cls, name), property):
        return calls.helper(s, member.fget, receiver=value)
    if of.python is collections.deque and name == "maxlen":
        return constant(s, of.size if isinstance(of, t.Deque) else None)
    if times.is_time(value):
        return times.attribute(s, value, name)
    raise Mismatch(f"`{of}` has no attribute `{name}` in a handler: check the spelling, or add it to a record")


def _repeated(s: Scope, item: ast.expr, count: ast.expr, want: t.Type | None) -> Value:
    item_type = wanted.parts[0] if (wanted := _member(want, list)) else None
    value, size = s.operands([item, count], [item_type])
    if s.is_object(value.type):
        raise Unsupported("the items would be one shared object: write `[[0] * N for _ in range(M)]`")
    if type(size.constant) is not int or size.constant < 1:
        return s.library("repeat", make_list(s, [value], item_type), integer(s, size))
    if size.constant > t.SIZE_MAX:
        raise Unsupported(f"this list is too long: write a number up to {t.SIZE_MAX:,}")
    of = t.List(item_type or variable_type(value.type), size.constant)
    return postfix("[{.code}; {}]", of, convert(s, value, of.item), of.size)


def _either(s: Scope, is_and: bool, nodes: list[ast.expr], want: t.Type | None) -> Value:
    """Translates `and` or `or` where the value matters, and not only its truth."""
    left = s.expr(nodes[0], want)
    if len(nodes) == 1:
        return left
    left = s.hold(left)
    test = truth(s, left)
    with s.aside() as lines, s.maybe():
        right = _either(s, is_and, nodes[1:], want)
    if left.type == right.type == t.BOOL and not lines:
        return s.pure(chained("&&" if is_and else "||", [left, right]))
    with s.aside() as unwrapping:
        kept = left if is_and else present(s, left)
    if is_and and isinstance(left.type, t.Option) and isinstance(left.type.inner, t.Record):
        kept = NOTHING
    arms: list[Arm] = [(f"if {'' if is_and else '!'}{test.atom}", lines, right), ("else", unwrapping, kept)]
    return choose(s, arms, want if want not in (t.NONE, t.HOLE) else None)


def lazily(s: Scope, is_and: bool, operands: Sequence[Callable[[], Value]]) -> Value:
    """Translates `and` or `or`. An operand is evaluated only if the earlier ones do not decide."""
    result = operands[0]()
    for operand in operands[1:]:
        with s.aside() as lines, s.maybe():
            value = operand()
        if not lines:
            result = s.pure(chained("&&" if is_and else "||", [result, value]))
            continue
        result = s.let(result.code, t.BOOL, mutable=True)
        with s.block(f"if {'' if is_and else '!'}{result.code}"):
            s.lines += lines
            s.emit(f"{result.code} = {value.code};")
    return result


def _chain(s: Scope, left: Value, ops: Sequence[ast.cmpop], nodes: Sequence[ast.expr]) -> Value:
    """Translates `a < b < c`, which evaluates `b` once, and `c` only if needed."""
    node, earlier = nodes[0], [left]
    work = partial(_operand, s, node)
    if isinstance(ops[0], ast.In | ast.NotIn):
        if isinstance(node, ast.Call) and s.static(node.func) is range and len(ops) == 1 and len(node.args) < 3:
            nodes = list(bind(lambda first, stop=None, /: None, node).values())
            bounds = [constant(s, 0), *s.then(earlier, partial(s.operands, nodes))][-2:]
            return _within(s, isinstance(ops[0], ast.In), s.hold(integer(s, earlier[0])), *bounds)
        if isinstance(known := s.shared(node), range) and known.step == 1 and len(ops) == 1:
            bounds = [constant(s, known.start), constant(s, known.stop)]
            return _within(s, isinstance(ops[0], ast.In), s.hold(integer(s, left)), *bounds)
        if len(ops) == 1 and loops.is_generator(s, node):
            is_wanted = partial(compare.equal, s, s.hold(left, variables=True), is_item=True)
            found = consumers.quantified(s, node, is_wanted, is_any=True)
            return found if isinstance(ops[0], ast.In) else _negated(s, found)
        if isinstance(node, ast.Set | ast.List):
            work = partial(s.expr, ast.copy_location(ast.Tuple(node.elts), node))
        elif loops.is_lazy(s, node):
            work = partial(consumers.iterable, s, node, order=loops.Order.UNKNOWN)
    right = s.then(earlier, work)
    for each in (left, right) if isinstance(node, ast.Set) and isinstance(ops[0], ast.In | ast.NotIn) else ():
        dicts.check_hashable(each)
    if len(ops) == 1:
        return _compared(s, ops[0], earlier[0], right)
    right = s.hold(right)
    return lazily(
        s, True, [partial(_compared, s, ops[0], earlier[0], right), partial(_chain, s, right, ops[1:], nodes[1:])]
    )


def _within(s: Scope, is_in: bool, value: Value, low: Value, high: Value) -> Value:
    result = s.pure(operation("{0} <= {1} && {1} < {2}", t.BOOL, integer(s, low), value, integer(s, high)))
    return result if is_in else _negated(s, result)


def _compared(s: Scope, op: ast.cmpop, a: Value, b: Value) -> Value:
    if type(op) in _ORDERS:
        return compare.order(s, _ORDERS[type(op)], a, b)
    if isinstance(op, ast.Eq | ast.NotEq):
        result = compare.equal(s, a, b)
    elif isinstance(op, ast.Is | ast.IsNot):
        result = compare.identical(s, a, b)
    elif isinstance((b := present(s, b)).type, t.Dict | t.Set):
        result = dicts.contains(s, b, a)
    elif any(member.python is str for member in b.type.members):
        result = texts.has(s, b, a)
    elif isinstance(b.type, t.Tuple) and b.type.parts:
        a = s.hold(a)
        result = lazily(s, False, [partial(compare.equal, s, a, item, is_item=True) for item in items_of(s, s.hold(b))])
    else:
        result = operation("{} >= 0", t.BOOL, consumers.search(s, b, a, counts=False))
    return _negated(s, result) if isinstance(op, ast.NotEq | ast.IsNot | ast.NotIn) else result


def _conditional(s: Scope, node: ast.IfExp, want: t.Type | None) -> Value:
    arms: list[Arm] = []
    for head, branch in ((f"if {s.condition(node.test).atom}", node.body), ("else", node.orelse)):
        with s.aside() as lines, s.maybe():
            arms.append((head, lines, s.expr(branch, want)))
    return choose(s, arms, want if want != t.HOLE else None)
