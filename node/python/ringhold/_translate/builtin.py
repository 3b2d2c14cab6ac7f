"""Calls of Python's built-in functions, and of those in its standard library."""

from __future__ import annotations

import ast
import bisect
import calendar
import collections
import copy
import dataclasses
import datetime as dt
import decimal
import hashlib
import heapq
import hmac
import inspect
import math
import operator
import random
import re
import statistics
import sys
import time
import types
import uuid
import zlib
from collections.abc import Callable, Hashable
from dataclasses import replace
from functools import partial
from typing import Any

from .._schema import hints
from .._schema import types as t
from .._schema.source import Unsupported
from . import (
    compare,
    consumers,
    decimals,
    formats,
    library,
    loops,
    maths,
    numbers,
    objects,
    regexes,
    sequences,
    texts,
    times,
)
from .arguments import bind, evaluated
from .code import NOTHING, UNKNOWN, Value, postfix
from .loops import Order
from .places import inner
from .scope import Scope
from .values import (
    MIXED,
    Arm,
    by_case,
    choose,
    common_type,
    constant,
    convert,
    empty,
    integer,
    items_of,
    make_entries,
    make_record,
    may_be_integer,
    present,
    truth,
    variable_type,
)

_LOCAL_TIME = "local time differs between nodes, so write `datetime.now(timezone.utc)`"
_ADVICE: dict[object, str] = {
    print: 'write `self.log(f"… {value}")`',
    re.compile: "compile the pattern at the top level, or in the class",
    re.finditer: "write `findall`",
    pow: "write `**`",
    time.sleep: "write `self.after(timedelta(seconds=1)).method()`",
    dt.date.today: f"{_LOCAL_TIME[:-1]}.date()`",
    dt.datetime.today: _LOCAL_TIME,
    dt.datetime.utcnow: "every time has a zone, so write `datetime.now(timezone.utc)`",
    random.random: "write `self.random()`",
    random.choice: "write `items[int(self.random() * len(items))]`",
    random.gauss: "write `mean + deviation * self.random_normal()`",
    random.randint: "write `low + int(self.random() * (high - low + 1))`",
    random.uniform: "write `low + self.random() * (high - low)`",
    uuid.uuid4: "let the client pass the id, or count with an attribute",
} | dict.fromkeys(loops.SOURCES, "use it in a `for`, a generator or `list(…)`")
_ADVICE |= dict.fromkeys((map, filter), "write a comprehension")
_HASHES: dict[object, str] = {hashlib.md5: "md5", hashlib.sha1: "sha1", hashlib.sha256: "sha256"}
_ADVICE |= {each: f"write `{name}(text.encode()).hexdigest()`" for each, name in _HASHES.items()}
_INTRINSICS: dict[object, Callable[..., Value]] = {
    library.byte_at: texts.byte_at,
    library.cut: texts.cut,
    library.find_bytes: texts.find_bytes,
    library.from_ymd: times.from_ymd,
    library.present: present,
    library.from_micros: times.from_micros,
    library.multiply_add: numbers.multiply_add,
    library.real: lambda s, number: by_case(s, number, partial(maths.to_float, s)),
    library.size: texts.size,
    library.space_at: texts.space_at,
}
_IN_LIBRARY: dict[object, Any] = {
    bisect.bisect_left: library.bisect_left,
    bisect.bisect_right: library.bisect_right,
    bisect.insort_left: library.insort_left,
    bisect.insort_right: library.insort_right,
    calendar.isleap: library.isleap,
    calendar.monthrange: library.monthrange,
    heapq.heapify: library.heapify,
    heapq.heappop: library.heappop,
    heapq.heappush: library.heappush,
    hmac.compare_digest: library.compare_digest,
    math.isclose: library.isclose,
}
_OF_NUMBERS = (math.fsum, statistics.fmean, statistics.mean, statistics.median, statistics.pstdev, statistics.stdev)

Call = Callable[[Scope, ast.Call, t.Type | None], Value]


def call(s: Scope, function: Hashable, node: ast.Call, want: t.Type | None) -> Value | None:
    """Returns `None` if the function is none of these."""
    if function in _SPECIAL:
        return _SPECIAL[function](s, node, want)
    if implementation := maths.FUNCTIONS.get(function) or _INTRINSICS.get(function):
        nodes = [*node.args, *(each.value for each in node.keywords if (function, each.arg) == (round, "ndigits"))]
        try:
            inspect.signature(implementation).bind(s, *nodes, *[0] * 3 * (len(nodes) < len(node.args + node.keywords)))
        except TypeError:
            raise Unsupported(f"wrong arguments for `{ast.unparse(node.func)}`: pass its numbers by position") from None
        return implementation(s, *s.operands(nodes))
    if getattr(function, "__module__", None) == library.__name__ or function in _IN_LIBRARY:
        written = _IN_LIBRARY.get(function, function)
        given = evaluated(s, inspect.signature(written), {}, node)
        if function in _IN_LIBRARY and "heap" in given and inner(given["heap"].type).python is not list:
            raise Unsupported(f"a heap cannot be `{given['heap'].type}`: use a list")
        if function in _IN_LIBRARY and "items" in given and issubclass(inner(given["items"].type).python, dict):
            raise Unsupported("cannot bisect a dict: use a sorted list")
        return s.inline(written, given)
    if function in _OF_NUMBERS:
        items = consumers.iterable(s, _one(node), order=Order.UNKNOWN)
        if t.DECIMAL in items.type.walk() and function not in (math.fsum, statistics.fmean, statistics.median):
            raise Unsupported("this is not supported for decimals: write `sum(…) / len(…)`, or convert them to floats")
        return s.library(getattr(function, "__name__", ""), items)
    return None


def advice(function: Any) -> str:
    known = _ADVICE.get(function) if isinstance(function, Hashable) else None
    return known or "write a function of your own, from numbers, text, collections and loops"


def _one(node: ast.Call) -> ast.expr:
    return bind(lambda value, /: None, node)["value"]


def _key(s: Scope, nodes: dict[str, ast.expr]) -> consumers.Key | None:
    key = nodes.get("key")
    return partial(_apply, s, key) if key and ast.unparse(key) != "None" else None


def _apply(s: Scope, key: ast.expr, element: Value) -> Value:
    name = "the item"
    item = ast.Name(name, ast.Load())
    body: ast.expr = ast.Call(key, [item], [])
    match key:
        case ast.Lambda(args=ast.arguments(args=[only]), body=body):
            name = only.arg
        case ast.Lambda():
            raise Unsupported("a key has one parameter: write `lambda item: …`")
        case ast.Attribute(value=base, attr="__getitem__"):
            body = ast.Subscript(base, item, ast.Load())
        case ast.Call(func=getter, args=given) if s.static(getter) is operator.itemgetter:
            parts: list[ast.expr] = [ast.Subscript(item, each, ast.Load()) for each in given]
            body = parts[0] if len(parts) == 1 else ast.Tuple(parts, ast.Load())
        case ast.Call(func=getter, args=given) if s.static(getter) is operator.attrgetter:
            parts = [ast.Attribute(item, str(s.expr(each).constant), ast.Load()) for each in given]
            body = parts[0] if len(parts) == 1 else ast.Tuple(parts, ast.Load())
    ast.fix_missing_locations(ast.copy_location(ast.Expr(body), key))
    with s.binding(ast.Name(name, ast.Store()), element, is_private=True):
        measure = s.expr(body)
        of = s.module.declare(variable_type(measure.type))
        return s.let(convert(s, measure, of).code, of)


def _or_default(s: Scope, found: tuple[Value, Value], default: Value | None, raised: type, detail: str) -> Value:
    is_found, element = found
    if default is None:
        s.require(is_found.code, raised, detail)
        return element
    arms: list[Arm] = [(f"if {is_found.code}", [], element), ("else", [], default)]
    return choose(s, arms, None)


def _with_default(
    s: Scope, node: ast.expr | None, work: Callable[[], tuple[Value, Value]], raised: type, detail: str = ""
) -> Value:
    """Python evaluates the default before the turns of a generator, but after a list."""
    mark = len(s.writes)
    default = s.hold(s.expr(node)) if node else None
    found = work()
    has_effects = any(write.changed or s.is_attribute(write.path[0]) for write in s.writes[mark:])
    if default and default.constant is UNKNOWN and has_effects:
        raise Unsupported("this call changes what its default may read: compute the default in an earlier statement")
    return _or_default(s, found, default, raised, detail)


def _extreme(op: str, s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    if len(node.args) > 1 and not node.keywords:
        values = [present(s, each) for each in s.operands(node.args)]
        of = variable_type(common_type(values))
        if not s.is_object(of):
            best, *others = (s.hold(convert(s, each, of)) for each in values)
            for other in others:
                is_better = compare.order(s, op, other, best).code
                best = s.let(f"if {is_better} {{ {other.code} }} else {{ {best.code} }}", of)
            return replace(best, is_float=all(each.is_float for each in values))
    elif len(node.args) > 1:
        if any(each.arg == "default" for each in node.keywords):
            raise Unsupported("several arguments take no `default`: remove it")
        node = ast.Call(node.func, [ast.copy_location(ast.Tuple(node.args, ast.Load()), node)], node.keywords)
    nodes = bind(lambda items, /, *, key=None, default=None: None, node)
    work = partial(consumers.extreme, s, op, nodes["items"], _key(s, nodes))
    return _with_default(s, nodes.get("default"), work, ValueError, "the sequence is empty")


def _next(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    nodes = bind(lambda items, default=None, /: None, node)
    if not loops.is_iterator(s, items := nodes["items"]):
        raise Unsupported("`next` needs a generator: write it in the call, or write `next(iter(…))`")
    return _with_default(s, nodes.get("default"), partial(consumers.first, s, items), StopIteration)


def _sum(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    nodes = bind(lambda items, /, start=0: None, node)
    return consumers.total(s, nodes["items"], s.expr(nodes["start"]) if "start" in nodes else constant(s, 0))


def _isinstance(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    nodes = bind(lambda value, classes, /: None, node)
    classes = tuple(_classes(s, nodes["classes"]))

    def test(member: Value) -> Value:
        is_telling = issubclass(int, classes) != issubclass(float, classes)
        if member.type == t.FLOAT and is_telling and may_be_integer(s, member):
            raise Unsupported(MIXED)
        return constant(s, issubclass(member.type.python, classes))

    return by_case(s, s.expr(nodes["value"]), test, t.BOOL)


def _classes(s: Scope, node: ast.expr, *, is_member: bool = False) -> list[Any]:
    match node:
        case ast.Constant(value=None) if is_member:
            return [type(None)]
        case ast.Tuple(elts=parts):
            return [cls for part in parts for cls in _classes(s, part)]
        case ast.BinOp(left=left, op=ast.BitOr(), right=right):
            return [*_classes(s, left, is_member=True), *_classes(s, right, is_member=True)]
    if not isinstance(found := s.static(node), type | types.UnionType) or getattr(found, "_is_protocol", False):
        raise Unsupported("`isinstance` needs the classes of records, enums or numbers: name them")
    return [found]


def _encoded(s: Scope, node: ast.expr) -> Value | None:
    """Recognises `text.encode()`, and returns the text."""
    match node:
        case ast.Call(func=ast.Attribute(value=text, attr="encode"), args=given, keywords=[]) if not s.is_self(text):
            if [ast.unparse(each).lower().replace("-", "") for each in given] in ([], ["'utf8'"]):
                return texts.variable(s, s.expr(text))
    return None


def _digest(s: Scope, name: str, node: ast.Call) -> Value:
    if not (text := _encoded(s, bind(lambda data, /, *, usedforsecurity=True: None, node)["data"])):
        raise Unsupported("a handler has no `bytes`: write `text.encode()` in this call")
    return texts.digest(s, name, text)


def hex_digest(s: Scope, node: ast.expr) -> Value | None:
    """Translates the `hexdigest()` of this expression, if it is a hash."""
    if isinstance(node, ast.Call) and isinstance(function := s.static(node.func), Hashable) and function in _HASHES:
        return _digest(s, _HASHES[function], node)
    return None


def _length(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    if text := _encoded(s, _one(node)):
        return texts.size(s, text)
    if loops.is_iterator(s, measured := _one(node)):
        raise Unsupported("an iterator has no length: write `len(list(…))`")
    if loops.is_lazy(s, measured):
        count = loops.source(s, measured).count
        return count if count.constant is not UNKNOWN else postfix("{}.max(0)", t.INT, count)

    def of(value: Value) -> Value:
        value = texts.as_text(s, value)
        return texts.length(s, value) if isinstance(value.type, t.Text) else sequences.length(s, value)

    if isinstance(measured, ast.ListComp):
        return of(consumers.collect(s, measured, list, order=Order.UNKNOWN))
    return by_case(s, present(s, s.expr(measured)), of)


def _collection(cls: type, s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    if not (nodes := bind(lambda items=None, /: None, node)):
        return consumers.empty_collection(s, cls, want)
    return consumers.collect(s, nodes["items"], cls, want)


def _dict(cls: type, s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    if node.keywords and not node.args and all(each.arg for each in node.keywords) and cls is dict:
        keys: list[ast.expr | None] = [ast.Constant(each.arg) for each in node.keywords]
        written = ast.copy_location(ast.Dict(keys, [each.value for each in node.keywords]), node)
        return s.expr(ast.fix_missing_locations(written), want)
    if not (nodes := bind(lambda items=None, /: None, node)):
        return consumers.empty_collection(s, cls, want)
    if loops.is_lazy(s, nodes["items"]) and cls is not collections.Counter:
        return consumers.collect(s, nodes["items"], cls, want)
    given = consumers.iterable(s, nodes["items"], order=Order.ARBITRARY)
    if isinstance(given.type, t.Dict):
        made = sequences.copied(s, given)
        return replace(made, type=replace(given.type, cls=cls))
    if cls is not collections.Counter:
        return consumers.collect(s, given, cls, want)
    counted = sequences.type_of(given := given if isinstance(given.type, t.Set) else sequences.indexable(s, given))
    counts = objects.held(s, empty(s, t.Dict(t.INT, max(counted.size, 1), counted.item, cls)))
    s.library("count_items", counts, given, constant(s, 1))
    return counts


def _defaultdict(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    factory = s.static(bind(lambda factory, /: None, node)["factory"])
    if factory in (list, set, dict, collections.Counter):
        with s.aside():
            item = consumers.empty_collection(s, factory, None).type
    elif factory in (int, float, str, bool, decimal.Decimal):
        item = hints.read(factory)
    else:
        raise Unsupported("this `defaultdict` is not supported: write a dict, and use `setdefault`")
    made = consumers.empty_collection(s, collections.defaultdict, want, item)
    if sequences.type_of(made).item.zero() != factory():
        raise Unsupported(f"this `defaultdict` does not make `{sequences.type_of(made).item}`: change its annotation")
    return made


def _deque(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    nodes = bind(lambda iterable=None, maxlen=None: None, node)
    size = s.expr(nodes["maxlen"]).constant if "maxlen" in nodes else None
    if size is not None and (type(size) is not int or size < 1):
        raise Unsupported("`maxlen` must be a positive constant: remove items in a `while` loop instead")
    is_alike = isinstance(want, t.Vector) if size is None else isinstance(want, t.Deque) and want.size == size
    if "iterable" in nodes:
        made = consumers.collect(s, nodes["iterable"], collections.deque, want if is_alike else None)
    else:
        made = consumers.empty_collection(s, collections.deque, want if size is None else None)
    if size is None or isinstance(made.type, t.Deque):
        return made
    item = want.item if isinstance(want, t.Container) else sequences.type_of(made).item
    bounded = objects.held(s, postfix("Ring::new()", t.Deque(item, size)))
    sequences.extend(s, bounded, made)
    return bounded


def sort(s: Scope, container: Value, nodes: dict[str, ast.expr]) -> Value:
    reverse = s.expr(nodes["reverse"]) if "reverse" in nodes else constant(s, False)
    # Before 3.12, CPython raises for anything but an integer.
    is_plain = reverse.type == t.BOOL or sys.version_info >= (3, 12)
    reverse = s.hold(truth(s, reverse if is_plain else integer(s, reverse)))
    return consumers.sort(s, container, _key(s, nodes), reverse)


def _sorted(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    return _ranked(s, bind(lambda items, /, *, key=None, reverse=False: None, node))


def _ranked(s: Scope, nodes: dict[str, ast.expr]) -> Value:
    order = Order.ARBITRARY if "key" in nodes else Order.UNKNOWN
    made = consumers.collect(s, nodes["items"], list, order=order)
    if made.sources:
        sort(s, made := objects.held(s, made), nodes)
    else:
        sort(s, objects.in_place(s, made), nodes)
    return made


def _top(is_reversed: bool, s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    nodes = bind(lambda n, items, /, key=None: None, node)
    count = s.hold(integer(s, s.expr(nodes["n"])), variables=True)
    ranked = _ranked(s, nodes | {"reverse": ast.copy_location(ast.Constant(is_reversed), node)})
    return sequences.sliced(s, ranked, NOTHING, postfix("{}.max(0)", t.INT, count), NOTHING, want)


def _replace(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    record = present(s, s.expr(node.args[0])) if len(node.args) == 1 else NOTHING
    if not dataclasses.is_dataclass(record.type.python):
        raise Unsupported("cannot replace this: pass a dataclass, or call `_replace` of a `NamedTuple`")
    return replaced(s, record, node)


def _dataclass_as_dict(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    if not dataclasses.is_dataclass((record := present(s, s.expr(_one(node)))).type.python):
        raise Unsupported(f"`asdict` cannot convert `{record.type}`: pass a dataclass")
    return _as_dict(s, record)


def _as_dict(s: Scope, record: Value) -> Value:
    """Translates `dataclasses.asdict`, which copies all that the record contains."""
    if not (isinstance(of := record.type, t.Record) and dataclasses.is_dataclass(of.cls)):
        if any(dataclasses.is_dataclass(part.python) for part in of.walk()):
            raise Unsupported(f"`asdict` cannot convert the dataclasses in `{of}`: write the dict out")
        return _detached(s, record)
    return make_entries(s, list(dict(of.fields)), [_as_dict(s, each) for each in items_of(s, s.hold(record))])


def replaced(s: Scope, first: Value, node: ast.Call) -> Value:
    names = [each.arg for each in node.keywords]
    if not isinstance(of := first.type, t.Record) or not set(names) <= dict(of.fields).keys():
        raise Unsupported("cannot replace this: pass a record, and some of its fields by name")
    earlier = [s.hold(first)]
    wants = [dict(of.fields)[name or ""] for name in names]
    given = s.then(earlier, partial(s.operands, [each.value for each in node.keywords], wants))
    changed = dict(zip(names, given, strict=True))
    pairs = zip(of.fields, items_of(s, earlier[0]), strict=True)
    fields = [convert(s, changed.get(name, old), ty) for (name, ty), old in pairs]
    return constructed(s, of, fields)


def constructed(s: Scope, of: t.Record, fields: list[Value]) -> Value:
    made = replace(s.pure(make_record(of, fields)), sources=objects.combined(s, fields))
    if not hints.is_written(method := hints.inherited(of.cls, "__post_init__")):
        return made
    made = objects.held(s, made) if s.is_object(of) else s.typed(made)
    s.inline(method, {method.__code__.co_varnames[0]: made})
    return made


def _copy(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    value = present(s, s.expr(_one(node)))
    if value.type.is_container:
        return sequences.copied(s, value)
    parts = items_of(s, s.hold(value)) if isinstance(value.type, t.Record | t.Tuple) else ()
    return replace(_detached(s, value), sources=objects.combined(s, parts))


def _detached(s: Scope, value: Value) -> Value:
    of = variable_type(value.type)
    return s.let(convert(s, value, of).code, of, mutable=True)


def _timedelta(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    units = [inspect.Parameter(unit, inspect.Parameter.POSITIONAL_OR_KEYWORD, default=0) for unit in times.UNITS]
    nodes = bind(inspect.Signature(units), node)
    amounts = dict(zip(nodes, s.operands(list(nodes.values())), strict=True))
    if all(type(each.constant) in (int, float) and abs(each.constant) < 10**6 for each in amounts.values()):
        return constant(s, dt.timedelta(**{unit: each.constant for unit, each in amounts.items()}))
    return times.construct(s, amounts)


def _date(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    return s.library("make_date", *evaluated(s, inspect.signature(library.make_date), {}, node).values())


def replaced_time(s: Scope, when: Value, node: ast.Call) -> Value:
    """Translates `replace` of a date or a time."""
    names, earlier = times.FIELDS[: 3 if when.type == t.DATE else None], [s.hold(when)]
    nodes = bind(
        inspect.Signature([inspect.Parameter(it, inspect.Parameter.POSITIONAL_OR_KEYWORD, default=0) for it in names]),
        node,
    )
    given = dict(zip(nodes, s.then(earlier, partial(s.operands, list(nodes.values()))), strict=True))
    old = times.fields(s, earlier[0])
    fields = [integer(s, given.get(name) or each) for name, each in zip(names, old, strict=True)]
    return s.library("make_date" if when.type == t.DATE else "make_time", *fields)


def _datetime(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    nodes = bind(lambda year, month, day, hour=0, minute=0, second=0, microsecond=0, tzinfo=None: None, node)
    if "tzinfo" not in nodes or s.static(nodes.pop("tzinfo")) is not dt.UTC:
        raise Unsupported("every time has a zone, so write `datetime(…, tzinfo=timezone.utc)`")
    given = dict(zip(nodes, s.operands(list(nodes.values())), strict=True))
    fields = [integer(s, given.get(name) or constant(s, 0)) for name in times.FIELDS]
    if all(each.constant is not UNKNOWN for each in fields):
        return _constant_time(dt.datetime, s, node, want)
    s.use_zone(t.TIME)
    return s.library("make_time", *fields)


def _format(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    value, *options = s.operands(list(bind(lambda value, specification="", /: None, node).values()))
    if type(specification := options[0].constant if options else "") is not str:
        raise Unsupported('a format must be constant: write it out, as in `".2f"`')
    return formats.formatted(s, value, specification)


def _decimal(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    nodes = bind(lambda value=0: None, node)
    return decimals.make(s, s.expr(nodes["value"]) if nodes else constant(s, 0))


def _constant_time(function: Callable[..., Any], s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    def known(each: ast.expr) -> Any:
        if (value := s.static(each)) is UNKNOWN and (value := s.expr(each).constant) is UNKNOWN:
            raise Unsupported("a handler makes only constant times: let the client pass a `datetime` with a zone")
        return value

    try:
        return constant(s, function(*map(known, node.args), **{it.arg or "": known(it.value) for it in node.keywords}))
    except (TypeError, ValueError) as error:
        raise Unsupported(f"this time is invalid: {error}") from None


def _from_timestamp(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    nodes = bind(lambda timestamp, tz=None: None, node)
    if "tz" not in nodes or s.static(nodes["tz"]) is not dt.UTC:
        raise Unsupported("local time differs between nodes, so write `datetime.fromtimestamp(seconds, timezone.utc)`")
    s.use_zone(t.TIME)
    return times.timestamp(s, times.micros(times.construct(s, {"seconds": s.expr(nodes["timestamp"])})), ValueError)


def _seconds(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    bind(lambda: None, node)
    return s.seconds()


def _now(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    if (nodes := bind(lambda tz=None: None, node)) and s.static(nodes["tz"]) is not dt.UTC:
        raise Unsupported(_LOCAL_TIME)
    return s.now(has_zone=bool(nodes))


def _limit(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    s.check(s.condition(node.args[0]).code, s.expr(node.args[1]).constant)
    return NOTHING


def _fromkeys(s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    nodes = bind(lambda keys, item=None, /: None, node)
    keys = consumers.iterable(s, nodes["keys"], order=Order.ARBITRARY)
    return s.library("fromkeys", keys, *([s.expr(nodes["item"])] if "item" in nodes else []))


def _quantified(is_any: bool, s: Scope, node: ast.Call, want: t.Type | None) -> Value:
    return consumers.quantified(s, _one(node), partial(truth, s), is_any=is_any)


_SPECIAL: dict[object, Call] = {
    all: partial(_quantified, False),
    any: partial(_quantified, True),
    collections.defaultdict: _defaultdict,
    collections.deque: _deque,
    copy.copy: _copy,
    copy.deepcopy: lambda s, node, want: _detached(s, s.expr(_one(node))),
    dataclasses.asdict: _dataclass_as_dict,
    dataclasses.replace: _replace,
    decimal.Decimal: _decimal,
    dict.fromkeys: _fromkeys,
    dt.date: _date,
    dt.date.fromisoformat: lambda s, node, want: s.library("parse_date", present(s, s.expr(_one(node)))),
    dt.datetime: _datetime,
    dt.datetime.fromisoformat: partial(_constant_time, dt.datetime.fromisoformat),
    dt.datetime.fromtimestamp: _from_timestamp,
    dt.datetime.now: _now,
    dt.timedelta: _timedelta,
    format: _format,
    heapq.nlargest: partial(_top, True),
    heapq.nsmallest: partial(_top, False),
    isinstance: _isinstance,
    len: _length,
    library.limit: _limit,
    max: partial(_extreme, ">"),
    min: partial(_extreme, "<"),
    next: _next,
    sorted: _sorted,
    str: lambda s, node, want: formats.formatted(s, s.expr(_one(node)), conversion="s"),
    sum: _sum,
    time.monotonic: _seconds,
    time.time: _seconds,
    zlib.crc32: lambda s, node, want: _digest(s, "crc32", node),
}
_SPECIAL |= {getattr(re, name): partial(regexes.function, name) for name in regexes.FUNCTIONS}
_SPECIAL |= {cls: partial(_collection, cls) for cls in (frozenset, list, set, tuple)}
_SPECIAL |= {cls: partial(_dict, cls) for cls in (dict, collections.Counter, collections.OrderedDict)}
