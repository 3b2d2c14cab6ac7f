"""A handler on a node gives CPython's result, or faults where a stated limit is reached.

RINGHOLD_PROGRAM_SEED selects other random expressions and messages.
"""

import ast
import dataclasses
import decimal
import inspect
import math
import os
import random
import re
import time
from collections import Counter, deque
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal

import classes
import everyday
import everyday_library
import everyday_objects
import everyday_records
import pytest

import ringhold
from ringhold._schema import types as t
from ringhold._schema.classes import describe

SEED = int(os.environ.get("RINGHOLD_PROGRAM_SEED", "1"))
INTEGERS = [0, 1, -1, 2, -2, 3, 7, -7, 62, 63, 64, 2**31, 2**32, 2**53, -(2**53), 2**53 + 1, 2**62, 2**63 - 1, -(2**63)]
FLOATS = [0.0, -0.0, 0.5, -0.5, 1.0, -1.0, 1.5, 2.5, -2.5, 0.1, 3.0, 0.49999999999999994, 5e-324, 1e300, 2.0**53]
FLOATS += [2.0**63, -(2.0**63), 709.0, 710.0, math.inf, -math.inf, math.nan]
PARAMETERS = "a: int, b: int, x: float, y: float, p: bool"

# I, F and B stand for an expression of that type, and N for any of them.
FORMS = {
    "I": [f"(I {op} I)" for op in "+ - * // % ** << >> & | ^".split()]
    + ["(-I)", "(~I)", "(+I)", "(B + B)", "(I * B)", "abs(I)", "int(N)", "round(N)", "min(I, I)", "max(I, I, I)"]
    + ["math.floor(F)", "math.ceil(F)", "math.trunc(F)", "divmod(I, I)[0]", "(I if N else I)", "(I, I, I)[I]"]
    + ["sum(v * I for v in (I, I) if v)", "max([I, I], key=abs)", "sorted([I, I, I])[1]"],
    "F": [f"({a} {op} {b})" for op in "+ - * / // %".split() for a, b in ("FF", "FN", "IF")]
    + ["(I / I)", "(-F)", "abs(F)", "float(N)", "min(F, F)", "max(F, F)", "(F if N and N else F)", "divmod(F, N)[1]"]
    + ["math.sqrt(N)", "math.fabs(N)", "math.fmod(N, N)", "math.copysign(N, N)", "math.radians(N)", "math.degrees(N)"]
    + ["sum([F, F, F])", "max((F, F, F))", "sorted([F, F, F])[0]", "sorted([F, F, F], reverse=True)[0]"],
    "B": [f"(N {op} N)" for op in "< <= > >= == !=".split()]
    + ["(N < N <= N)", "(B and B)", "(B or B)", "(not N)", "(B ^ B)", "(B & B)", "bool(N)", "(I in (I, I))"]
    + ["math.isnan(N)", "math.isinf(F)", "math.isfinite(F)", "any(v > I for v in (I, I))", "((I, B) == (I, B))"],
}
INEXACT = [f"math.{name}(N)" for name in "exp log log2 log10 sin cos tan tanh atan asin acos".split()]
INEXACT += [
    "math.atan2(N, N)",
    "math.hypot(N, N)",
    "math.pow(N, N)",
    "(F ** N)",
    "(I ** F)",
    "(F ** 2)",
    "(I ** -2)",
    "math.log(N, N)",
]


def integer(rng):
    return rng.choice(INTEGERS) if rng.random() < 0.3 else rng.randint(-12, 12)


def real(rng):
    return rng.choice(FLOATS) if rng.random() < 0.4 else rng.uniform(-10, 10)


def expanded(rng, form, depth):
    def expression(kind):
        kind = rng.choice("IIFFB") if kind == "N" else kind
        if depth and rng.random() < 0.6:
            return expanded(rng, rng.choice(FORMS[kind]), depth - 1)
        literal = {"I": f"({integer(rng)})", "F": f"({rng.choice(FLOATS[:-3])})", "B": "True"}[kind]
        return literal if rng.random() < 0.2 else rng.choice({"I": "ab", "F": "xy", "B": "p"}[kind])

    return "".join(expression(letter) if letter in "IFBN" else letter for letter in form)


class Limits(ast.NodeTransformer):
    """Rewrites an expression so that it raises `Beyond` where the manual allows a handler to fault."""

    def visit_BinOp(self, node):
        op, operands = type(node.op).__name__, ast.unparse(ast.Tuple([self.visit(node.left), self.visit(node.right)]))
        is_float = op == "Pow" and ast.unparse(node.right) == "-2"
        symbol = ast.unparse(ast.BinOp(ast.Name("l"), node.op, ast.Name("r")))
        return ast.parse(f"fits((lambda l, r: {symbol})(*operands({op!r}, {is_float}, *{operands})))", mode="eval").body

    def visit_Compare(self, node):
        self.generic_visit(node)
        node.left, *node.comparators = (wrapped("comparable", each) for each in (node.left, *node.comparators))
        return node

    def visit_UnaryOp(self, node):
        return wrapped("fits", self.generic_visit(node))

    def visit_Call(self, node):
        self.generic_visit(node)
        if ast.unparse(node.func) in ("sorted", "math.copysign"):
            node.args[-1] = wrapped("ordered", node.args[-1])
        return wrapped("fits", node)


class Beyond(Exception):
    pass


def wrapped(name, node):
    return ast.Call(ast.Name(name), [node], [])


def unless(is_beyond, value):
    if is_beyond:
        raise Beyond
    return value


def fits(value):
    parts = value if isinstance(value, tuple) else [value]
    return unless(any(type(v) is complex or (type(v) is int and v not in t.INT.range) for v in parts), value)


def operands(op, is_float, left, right):
    are_integers = float not in (type(left), type(right))
    is_rounded = op == "Div" and max(abs(left), abs(right)) > 2**53
    is_negative = op == "Pow" and right < 0 and not is_float
    is_huge = op in ("Pow", "LShift") and right > 1000 and left not in ((0, 1, -1) if op == "Pow" else (0,))
    return unless(are_integers and (is_rounded or is_negative or is_huge), (left, right))


def checked_sum(items):
    items = list(items)
    for count in range(len(items)):
        fits(sum(items[: count + 1]))
    return sum(items)


LIMITED = {
    "math": math,
    "fits": fits,
    "operands": operands,
    "sum": checked_sum,
    "abs": lambda value: fits(abs(value)),
    "comparable": lambda value: unless(type(value) is int and abs(value) > 2**53, value),
    "ordered": lambda value: unless(any(v != v for v in (value if isinstance(value, list) else [value])), value),
}


def outcome(work, *arguments):
    try:
        return work(*arguments)
    except ringhold.SourceError:
        raise
    except (ArithmeticError, ValueError, IndexError, TypeError, Beyond, ringhold.Fault) as error:
        return error


def translatable(kind, text, load):
    """Refused expressions have constants that are out of range."""
    source = f"class Probe(ringhold.Actor):\n    def it(self, {PARAMETERS}) -> {kind}:\n        return {text}\n"
    try:
        ringhold.testing.Cluster().actors(load(source).Probe)
    except ringhold.SourceError as error:
        assert "out of range" in str(error) or "does not fit" in str(error) or "expected `int`" in str(error), text
        return False
    return True


@pytest.mark.parametrize("part", range(3))
def test_random_expressions_agree(part, load):
    rng, names = random.Random(f"{SEED} {part}"), {"I": "int", "F": "float", "B": "bool"}
    forms = [(names[kind], form) for kind in FORMS for form in FORMS[kind]] + [("float", form) for form in INEXACT]
    cases = [(kind, expanded(rng, form, part), form in INEXACT) for kind, form in forms]
    cases = [case for case in cases if translatable(*case[:2], load)]
    assert len(cases) > 0.8 * len(forms)
    methods = [
        f"    def e{n}(self, {PARAMETERS}) -> {kind}:\n        return {text}\n"
        for n, (kind, text, _) in enumerate(cases)
    ]
    formulas, tally = load("class Formulas(ringhold.Actor):\n" + "".join(methods)).Formulas, Counter()
    with ringhold.start(actors=[formulas], config={"actors": {"fast": ["formulas"]}}, timeout=120) as cluster:
        for n, (_, text, is_inexact) in enumerate(cases):
            rows = [(integer(rng), integer(rng), real(rng), real(rng), rng.random() < 0.5) for _ in range(300)]
            replies = cluster.actors(formulas).ask_many(1, f"e{n}", errors="keep", **columns_of("abxyp", rows))
            limited = ast.unparse(Limits().visit(ast.parse(text, mode="eval")))
            within_limits = eval(f"lambda a, b, x, y, p: {limited}", dict(LIMITED))
            for at, row in enumerate(rows):
                got, expected = outcome(replies.__getitem__, at), outcome(within_limits, *row)
                if isinstance(got, ringhold.Fault):
                    assert isinstance(expected, Exception), f"{text} of {row} is {expected}, but: {got}"
                else:
                    if isinstance(expected, Beyond):
                        expected = outcome(getattr(formulas, f"e{n}"), None, *row)
                    assert agree(got, expected, is_inexact), f"{text} of {row} is {expected!r}, not {got!r}"
                tally[isinstance(got, ringhold.Fault)] += 1
    assert tally[False] > tally[True] > 1000, tally


RAISING = [f"a {op} b" for op in "// % ** << >>".split()] + [f"x {op} y" for op in "/ // % **".split()]
RAISING += [f"math.{name}(x)" for name in "exp log sqrt sin asin floor ceil trunc".split()]
RAISING += ["x ** 2", "a ** -2", "0 ** b", "int(x)", "round(x)", "math.pow(x, y)", "math.fmod(x, y)", "math.log(x, y)"]
RAISING += ["date(a, b, 1)", "date(2020, 1, 1).replace(day=a)", "datetime(2020, 1, 1, a, tzinfo=UTC)"]
RAISING += ["date(9999, 12, 25) + timedelta(a)", "datetime(1, 1, 3, tzinfo=UTC) - timedelta(x)"]
RAISING += ["datetime.fromtimestamp(x * 1e11, UTC)", "'a'.ljust(3, 'b' * (a % 3))"]
RAISING += ["list(zip(range(a % 5 - 2), range(b % 3), strict=True))", "next(zip(range(a % 3), 'ab', strict=True))"]
RAISING += [f"Decimal(a) * 10**12 {op} (b * Decimal('1e-15'))" for op in ("//", "%")]
RAISING += ["Decimal(a).quantize(Decimal('1e-27'))", "round(Decimal(a), b % 40)"]
EXCEPTIONS = ZeroDivisionError, OverflowError, ValueError, TypeError, StopIteration, decimal.InvalidOperation
STATED_FAULTS = "64 bits", "64-bit", "is complex", "negative exponent"


def test_except_catches_the_class_that_cpython_raises(load):
    parameters = "a: int, b: int, x: float, y: float"
    clauses = "".join(f"        except {cls.__name__}: return {n}\n" for n, cls in enumerate(EXCEPTIONS, 1))
    methods = [
        f"    def e{n}(self, {parameters}) -> int:\n        try: {text}\n{clauses}        return 0\n"
        for n, text in enumerate(RAISING)
    ]
    source = "from decimal import *\nclass Catching(ringhold.Actor):\n" + "".join(methods)
    catching, rng = load(source).Catching, random.Random(SEED)
    with ringhold.start(actors=[catching], timeout=120) as cluster:
        for n, text in enumerate(RAISING):
            # CPython would need too long for the powers and shifts of larger numbers.
            rows = [(integer(rng), min(integer(rng), 99), x, y) for x in FLOATS for y in (*FLOATS, real(rng))]
            replies = cluster.actors(catching).ask_many(1, f"e{n}", errors="keep", **columns_of("abxy", rows))
            caught = 0
            for at, row in enumerate(rows):
                got = outcome(replies.__getitem__, at)
                if not (isinstance(got, ringhold.Fault) and any(each in got.cause for each in STATED_FAULTS)):
                    assert got == getattr(catching, f"e{n}")(None, *row), f"{text} of {row}"
                    caught += got > 0
            assert caught, text


def test_round_agrees_for_any_digits(load):
    source = "class It(ringhold.Actor):\n    def to(self, x: float, n: int) -> float: return round(x, n)\n"
    rounding, rng = load(source).It, random.Random(SEED)
    rows = [(x, n) for x in FLOATS for n in (-(2**63), -400, -5, -1, 0, 400)]
    for _ in range(5000):
        n = rng.randint(-22, -1)
        tie = (rng.randint(-(10 ** rng.randint(0, 17)), 99) + 0.5) * 10.0**-n
        rows.append((rng.choice([tie, math.nextafter(tie, 0), math.nextafter(tie, math.inf), real(rng) * 10**-n]), n))
    rows += [(1.5, 30), (1e10, -30)]
    with ringhold.start(actors=[rounding], timeout=120) as cluster:
        replies = cluster.actors(rounding).ask_many(1, "to", **columns_of("xn", rows))
        for at, row in enumerate(rows):
            assert repr(replies[at]) == repr(round(*row)), row


def test_a_format_may_have_nested_constants(load):
    text = '"{:>{width}}|{:{}d}".format("Total", n, 3, width=8)'
    report = load(f"class Report(ringhold.Actor):\n    def heading(self, n: int) -> str: return {text}\n").Report
    with ringhold.start(actors=[report], timeout=120) as cluster:
        assert cluster.actors(report)[1].heading(7) == report.heading(None, 7)


NAIVE = """
import time
@dataclasses.dataclass
class Visit:
    at: datetime = dataclasses.field(default_factory=datetime.now)
class Door(ringhold.Actor):
    visits: list[Visit]
    closes: datetime | None
    def enter(self) -> None:
        self.visits.append(Visit())
        self._extend()
    def _extend(self):
        self.closes = datetime.now() + timedelta(hours=1)
    @property
    def span(self):
        return self.closes - self.visits[0].at
    @property
    def seconds_left(self):
        return self.closes.timestamp() - time.time()
    def hours(self) -> int:
        return (self.closes - self.visits[0].at) // timedelta(hours=1)
    def is_open(self) -> bool:
        return datetime.now() < self.closes
"""


@pytest.fixture(params=["UTC", "Asia/Tokyo", "America/New_York"])
def local_zone(request):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", request.param)
        time.tzset()
        yield
    time.tzset()


@pytest.mark.usefixtures("local_zone")
def test_times_without_a_zone_agree(load):
    door, test = load(NAIVE).Door, ringhold.testing.Cluster()
    plain = type("Plain", (), {"visits": [], "_extend": door._extend})()
    door.enter(plain)
    with ringhold.start(actors=[door], timeout=120) as cluster:
        for actor in (cluster.actors(door)[1], test.actors(door)[1]):
            actor.enter()
            assert (actor.hours(), actor.is_open()) == (door.hours(plain), door.is_open(plain))
            assert actor.span == timedelta(hours=1)
            assert 3500 < actor.seconds_left <= 3601
    assert test.actors(door)[1].visits[0].at == test.now
    test.advance(timedelta(hours=1))
    assert not test.actors(door)[1].is_open()


ZONED = """
def age(at): return datetime.now(UTC) - at
class Door(ringhold.Actor):
    opened: datetime
    def enter(self) -> None:
        self.opened = datetime.now(UTC)
    @property
    def minutes(self):
        return round(age(self.opened) / timedelta(minutes=1))
    def _mixed(self):
        return datetime.now() - self.opened
"""


@pytest.mark.usefixtures("local_zone")
def test_a_property_reads_the_clock_of_its_cluster(load):
    door, test = load(ZONED).Door, ringhold.testing.Cluster()
    with ringhold.start(actors=[door], timeout=120) as cluster:
        for actor in (cluster.actors(door)[1], test.actors(door)[1]):
            actor.enter()
            assert actor.minutes == 0
            with pytest.raises(TypeError, match="offset-naive"):
                actor._mixed()
    test.advance(timedelta(hours=1))
    assert test.actors(door)[1].minutes == 60


def test_an_uncaught_decimal_error_has_the_class_of_cpython(load):
    texts = "a // b", "a % b", "a.quantize(b)", "a.quantize(Decimal('0.01'))", "round(a, n)"
    head = "(self, a: Decimal, b: Decimal, n: int) -> Decimal"
    methods = "".join(f"    def e{n}{head}: return {text}\n" for n, text in enumerate(texts))
    cls = load(f"from decimal import *\nclass It(ringhold.Actor):\n{methods}").It
    rows = [("1e30", "0.01", 2), ("1e26", "0.01", 200_000), ("-7.5", "2", 0), ("9" * 26, "0.01", 2)]
    rows += [("5", "1e99999", -99_999), ("0", "0", 40), ("5", "0", 28)]
    with ringhold.start(actors=[cls], timeout=120) as cluster:
        actors = cluster.actors(cls)[1], ringhold.testing.Cluster().actors(cls)[1]
        for n, text in enumerate(texts):
            for a, b, places in rows:
                row = Decimal(a), Decimal(b), places
                expected = outcome(getattr(cls, f"e{n}"), None, *row)
                got, tested = (outcome(getattr(actor, f"e{n}"), *row) for actor in actors)
                if isinstance(expected, Exception):
                    assert got.cause.startswith(f"{type(expected).__name__}:"), f"{text} of {row}"
                    assert got.cause == tested.cause, f"{text} of {row}"
                else:
                    assert repr(got) == repr(tested) == repr(expected), f"{text} of {row}"


def columns_of(names, rows):
    return {name: list(column) for name, column in zip(names, zip(*rows, strict=True), strict=True)}


def agree(got, expected, is_inexact):
    if is_inexact and type(expected) is float and math.isfinite(expected) and expected:
        # A logarithm with a base divides two results, and the C library has its own error.
        return abs(got - expected) <= 4 * math.ulp(expected)
    return repr(got) == repr(expected)


def value(rng, of):
    match of:
        case t.Int():
            wanted = rng.choice([rng.randint(-5, 5), rng.randint(-5, 5), rng.randint(-300, 300), 2**31 - 1, 2**63])
            return wanted if wanted in of.range else abs(wanted) % 100
        case t.FLOAT:
            return rng.choice([0.0, -0.0, 1.5, 0.0000005, 0.0000015, rng.uniform(-9, 9), rng.uniform(-1e9, 1e9)])
        case t.TIME:
            return datetime(rng.choice([1, 1969, 2026, 2027, 9999]), 1, 1, tzinfo=UTC) + abs(value(rng, t.DELTA))
        case t.DELTA:
            return timedelta(microseconds=rng.randint(-(10 ** rng.randint(0, 13)), 10 ** rng.randint(0, 13)))
        case t.Enum(cls):
            return rng.choice(list(cls))
        case t.Record(cls, fields):
            return cls(*(value(rng, each) for _, each in fields))
        case t.Tuple(items):
            return tuple(value(rng, each) for each in items)
        case t.List(item, size):
            return [value(rng, item) for _ in range(size)]
        case t.Dict(item, size, key):
            return {value(rng, key): value(rng, item) for _ in range(rng.randint(0, size))}
        case t.Text(size):
            text = "".join(rng.choices("aaabbé€😀", k=rng.choice([0, 1, 1, 1, 2, 2, 4])))
            return text.encode()[:size].decode(errors="ignore")
        case t.BOOL:
            return rng.random() < 0.5
    return None if (member := rng.choice(of.members)) == t.NONE else value(rng, member)


def shown(state):
    return {name: repr(list(it) if isinstance(it, deque) else it) for name, it in state.items()}


STATEFUL = [classes.Lists, classes.Patterns, classes.Shapes, classes.Tables, classes.Texts, classes.Times]


@pytest.fixture(scope="module")
def stateful():
    config = {"actors": {"fast": [describe(cls).name for cls in STATEFUL]}}
    with ringhold.start(actors=STATEFUL, config=config, timeout=120) as cluster:
        yield cluster


@pytest.mark.parametrize("cls", STATEFUL)
def test_random_messages_agree(cls, stateful):
    rng, described, tally = random.Random(f"{SEED} {cls.__name__}"), describe(cls), Counter()
    plain = ringhold.testing.Cluster().actors(cls)
    for key in range(60):
        ours, theirs = stateful.actors(cls)[key], plain[key]
        for _ in range(50):
            message = rng.choice(list(described.messages.values()))
            arguments = [value(rng, of) for _, of in message.signature.parameters]
            got, expected = (outcome(getattr(actor, message.name), *arguments) for actor in (ours, theirs))
            about = f"{message.name}{arguments}: {expected!r} in CPython, and {got} on a node"
            if isinstance(got, ringhold.Fault) and not isinstance(expected, ringhold.Fault):
                # CPython may hold a number that is too large for a while. The states then differ.
                assert "OverflowError" in str(got), about
                tally["beyond"] += 1
                break
            if isinstance(got, ringhold.Fault) and not got.cause.startswith("OverflowError"):
                assert (got.code, got.cause) == (expected.code, expected.cause), about
                assert expected.source_line in (got.source_line, None), about
            assert isinstance(got, ringhold.Fault) or repr(got) == repr(expected), about
            tally[message.name if not isinstance(got, ringhold.Fault) else "faults"] += 1
            if any(actor.key == key for actor in plain):
                real_state, plain_state = ringhold.Actor.state(ours), plain._states[key]
                assert shown({name: getattr(real_state, name) for name in plain_state}) == shown(plain_state), about
    assert all(tally[name] > 10 for name in [*described.messages, "faults"]) and tally["beyond"] < 30, tally


WORDS = ["", "a", "a", "b", "b", "ab", "c", "é"]
PIECES = [*"aabAZ  ,,\n\t-+_.017é€😀\xa0", "ab", ", ", "It's"]
NUMERALS = [*"0011259_.-+e ", "12", "007", "1.5", "e-3", "inf", "NaN"]


def everyday_value(rng, of, name=""):
    """Values repeat often, so that two names meet in one object. A parameter's name selects the kind of text."""
    match of:
        case t.Int():
            return rng.randint(-3000, 3000) if name == "number" else rng.choice([0, 0, 1, 1, 2, 3, -1, -2, 5])
        case t.FLOAT:
            return rng.choice([value(rng, of), rng.randint(-999, 999) / rng.choice([1, 2, 8, 10, 200, 1000])])
        case t.DECIMAL:
            return Decimal(rng.choice([0, 5, rng.randint(-9999, 99_999)])).scaleb(-rng.randint(0, 3))
        case t.DATE:
            return date(rng.choice([4, 1900, 1969, 2000, 2027, 9990]), 1, 1) + timedelta(rng.randint(-2, 430))
        case t.Text() if name in ("text", "part", "numeral"):
            pieces = NUMERALS if name == "numeral" else PIECES
            return "".join(rng.choices(pieces, k=rng.randint(0, {"text": 9, "part": 2, "numeral": 4}[name])))
        case t.Text():
            return rng.choice(WORDS)
        case t.Record(cls, fields):
            return cls(*(everyday_value(rng, each) for _, each in fields))
        case t.Vector() | t.Set():
            return of.cls(everyday_value(rng, of.item) for _ in range(rng.randint(0, 5)))
        case t.Dict(item, _, key):
            return {everyday_value(rng, key): everyday_value(rng, item) for _ in range(rng.randint(0, 3))}
    return value(rng, of)


def fields_of(it):
    return {each.name: getattr(it, each.name) for each in dataclasses.fields(it)}


def comparable(it):
    """Keeps the sign of a zero, and every order but that of a set. A whole float becomes an integer."""
    match it:
        case float():
            return int(it) if it.is_integer() and repr(it) != "-0.0" else repr(it)
        case Decimal():
            return repr(it)
        case dict():
            return "dict", [(key, comparable(item)) for key, item in it.items()]
        case list() | tuple() | deque():
            return type(it).__name__, [comparable(item) for item in it]
    return (type(it).__name__, comparable(fields_of(it))) if dataclasses.is_dataclass(it) else it


# These classes reach only one stated limit, when they parse or format a number.
STATED_LIMIT = "too many digits"


@pytest.fixture(params=[*everyday.ACTORS, *everyday_library.ACTORS, *everyday_objects.ACTORS, *everyday_records.ACTORS])
def everyday_class(request):
    """Yields a class and its actors on a node. All classes together exceed the size of one source file."""
    cls = request.param
    with ringhold.start(actors=[cls], config={"actors": {"fast": [describe(cls).name]}}, timeout=120) as cluster:
        yield cls, cluster.actors(cls)


def compare_message(ours, theirs, name, arguments):
    """Returns "result", "fault", or "limit" if the node alone has faulted."""
    got, expected = (outcome(getattr(actor, name), *arguments) for actor in (ours, theirs))
    about = f"{name}{arguments}: {expected!r} in CPython, and {got!r} on a node"
    if not isinstance(got, ringhold.Fault):
        assert comparable(got) == comparable(expected), about
        return "result"
    if got.cause.startswith("OverflowError") and STATED_LIMIT in got.cause:
        return "fault" if isinstance(expected, ringhold.Fault) else "limit"
    assert isinstance(expected, ringhold.Fault), about
    assert got.cause.partition(":")[0] == expected.cause.partition(":")[0], about
    return "fault"


def test_everyday_python_agrees(everyday_class):
    compare_everyday(*everyday_class)


@pytest.mark.parametrize("cls", [everyday.Words, everyday_library.Ledger, everyday_library.Parser])
def test_text_with_a_declared_size_agrees(cls, load):
    """The operations on such text are other code."""
    source = re.sub(r"(?<=\w: )str(?=[,)])", "Annotated[str, 64]", inspect.getsource(inspect.getmodule(cls)))
    declared = getattr(load(source), cls.__name__)
    with ringhold.start(actors=[declared], config={"actors": {"fast": [describe(cls).name]}}, timeout=120) as cluster:
        compare_everyday(declared, cluster.actors(declared))


def compare_everyday(cls, actors):
    rng, messages = random.Random(f"{SEED} {cls.__name__}"), list(describe(cls).messages.values())
    plain, tally, successes = ringhold.testing.Cluster().actors(cls), Counter(), Counter()
    fill = describe(cls).messages.get("fill")
    for key in range(20):
        ours, theirs = actors[key], plain[key]
        for _ in range(25):
            # Other methods need the items that `fill` adds, and a method that often faults needs more attempts.
            weights = [1 / (1 + successes[each.name]) ** 2 for each in messages]
            message = rng.choices(messages, weights)[0]
            message = fill if fill and rng.random() < 0.25 else message
            arguments = [everyday_value(rng, of, name) for name, of in message.signature.parameters]
            ending = compare_message(ours, theirs, message.name, arguments)
            tally[ending] += 1
            successes[message.name] += ending == "result"
            states = [comparable(fields_of(actor.state())) for actor in (ours, theirs)]
            assert states[0] == states[1], f"the states differ after {message.name}{arguments}"
    assert all(successes[message.name] >= 5 for message in messages), successes
    assert tally["limit"] < 0.05 * tally["result"], tally
