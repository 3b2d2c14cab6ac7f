"""Operations on decimals in a handler, and the same ones in CPython."""

import collections
import contextlib
import operator
import random
from decimal import Decimal

import class_sides
from turns import Failed, repeat

COUNT = 32
ROUNDS = 1000
CENT = Decimal("0.01")

# Each has a name, its expression of `a` and `b`, its type, and the function that CPython calls with its operands.
OPERATIONS = [
    ("add", "a + b", "Decimal", operator.add),
    ("multiply", "a * b", "Decimal", operator.mul),
    ("divide", "a / b", "Decimal", operator.truediv),
    ("floor_divide", "a // b", "Decimal", operator.floordiv),
    ("remainder", "a % b", "Decimal", operator.mod),
    ("compare", "a < b", "bool", operator.lt),
    ("quantize", "a.quantize(CENT)", "Decimal", Decimal.quantize),
    ("normalize", "a.normalize()", "Decimal", Decimal.normalize),
    ("to_int", "int(a)", "int", int),
    ("to_float", "float(a)", "float", float),
    ("to_text", "str(a)", "Annotated[str, 40]", str),
    ("format", 'f"{a:,.2f}"', "Annotated[str, 64]", format),
    ("parse", "Decimal(self.texts[at])", "Decimal", Decimal),
]

_CLASS = f"""
from decimal import Decimal
from typing import Annotated
import ringhold
CENT = Decimal("0.01")
class Calculator(ringhold.Actor):
    left: Annotated[list[Decimal], {COUNT}]
    right: Annotated[list[Decimal], {COUNT}]
    texts: Annotated[list[Annotated[str, 40]], {COUNT}]
    def put(self, at: int, a: Decimal, b: Decimal) -> None:
        self.left[at], self.right[at], self.texts[at] = a, b, str(a)
"""
_METHOD = f"""
    {{name}}_results: Annotated[list[{{of}}], {COUNT}]
    def {{name}}(self) -> None:
        for turn in range({ROUNDS * COUNT}):
            at = turn % {COUNT}
            a, b = self.left[at], self.right[at]
            self.{{name}}_results[at] = {{expression}}
"""


def operands(digits):
    """Returns two lists of numbers below a million, with this many digits."""
    rng = random.Random(digits)
    return [[Decimal(rng.randrange(10**digits)).scaleb(6 - digits) for _ in range(COUNT)] for _ in range(2)]


@contextlib.contextmanager
def calculator(binary):
    methods = (_METHOD.format(name=name, expression=text, of=of) for name, text, of, _ in OPERATIONS)
    with (
        class_sides.imported(_CLASS + "".join(methods)) as module,
        class_sides.start(binary, module.Calculator, "calculator") as cluster,
    ):
        yield cluster.actors(module.Calculator)[0]


@contextlib.contextmanager
def sides(actor, operation, left, right):
    """CPython runs its function through `map`, so no time of its interpreter is counted."""
    name, expression, _, function = operation
    special = {"quantize": [left, [CENT] * COUNT], "format": [left, [",.2f"] * COUNT], "parse": [list(map(str, left))]}
    arguments = special.get(name, [left, right] if expression.endswith(" b") else [left])
    repeated = [each * ROUNDS for each in arguments]
    for at in range(COUNT):
        actor.put(at, left[at], right[at])

    def side(work):
        def turn(seconds):
            calls, seconds = repeat(work, seconds)
            return calls * ROUNDS * COUNT, seconds

        return turn

    yield {
        "handler": side(getattr(actor, name)),
        "CPython": side(lambda: collections.deque(map(function, *repeated), 0)),
    }
    if repr(getattr(actor.state(), f"{name}_results")) != repr(list(map(function, *arguments))):
        raise Failed(f"`{expression}` differs from CPython")
