"""Decimals, patterns, digests and statistics on a node agree with CPython's, for random inputs."""

import decimal
import json
import math
import random
import re
import subprocess
from collections import Counter
from decimal import Decimal

import everyday_library
import pyarrow as pa
import pytest
from test_same_results import SEED, outcome

import ringhold

IMPORTS = "import hashlib, statistics, zlib; from decimal import *\n"
MODES = "HALF_EVEN HALF_UP HALF_DOWN UP DOWN CEILING FLOOR".split()
DECIMAL_FORMS = {
    "Decimal": [f"a {op} b" for op in "+ - * / // %".split()]
    + [f"a.quantize(b, ROUND_{mode})" for mode in MODES]
    + ["-a", "+a", "abs(a)", "a * n", "n - a", "round(a, n)", "a.normalize()", "a.to_integral_value()", "min(a, b)"]
    + ["sum([a, b, a])", "Decimal(text)", "divmod(a, n)[1]"],
    "bool": ["a < b", "a == b", "a >= n", "bool(a)", "a.is_zero()"],
    "int": ["int(a)", "round(a)", "math.floor(a)", "math.ceil(a)"],
    "float": ["float(a)"],
    "str": ["str(a)", "f'{a!r}'", "f'{a:.2f}'", "f'{a:+,.0f}'", "f'{a:f}'", "f'{a:.1%}'", "f'{a:>9,}'"],
}


def compare(load, parameters, forms, rows, agree=lambda got, expected: repr(got) == repr(expected)):
    """Evaluates each form for all rows. Returns how often each gave a result, raised, or reached a stated limit."""
    methods = [f"    def e{n}(self, {parameters}) -> {of}: return {text}\n" for n, (of, text) in enumerate(forms)]
    cls, tally = load(f"{IMPORTS}class Forms(ringhold.Actor):\n{''.join(methods)}").Forms, Counter()
    columns = dict(zip(re.findall(r"(\w+):", parameters), map(list, zip(*rows, strict=True)), strict=True))
    with ringhold.start(actors=[cls], config={"actors": {"fast": ["forms"]}}, timeout=120) as cluster:
        for n, (_, text) in enumerate(forms):
            replies = cluster.actors(cls).ask_many(1, f"e{n}", errors="keep", **columns)
            for at, row in enumerate(rows):
                got, expected = outcome(replies.__getitem__, at), outcome(getattr(cls, f"e{n}"), None, *row)
                about = f"{text} of {row} is {expected!r}, not {got!r}"
                if not isinstance(got, ringhold.Fault):
                    assert agree(got, expected), about
                elif got.cause.startswith("OverflowError"):
                    tally[text, "limit"] += 1
                else:
                    assert got.cause.partition(":")[0] == type(expected).__name__, about
                tally[text, "result"] += not isinstance(got, ringhold.Fault)
    return tally


def any_decimal(rng):
    digits = "".join(
        rng.choices(
            rng.choice(["0123456789", "09", "05", "9"]), k=rng.choice([1, 1, 2, 3, 6, 18, 28, rng.randint(1, 28)])
        )
    )
    exponent = rng.choice([0, 0, -1, -2, -2, 1, rng.randint(-9, 3), rng.randint(-40, 35), -len(digits)])
    return Decimal(f"{rng.choice(['', '', '-'])}{digits}E{exponent}")


def test_decimals_agree(load):
    rng, pieces = random.Random(SEED), [*"0011259_..-+eE x", "12", "007", "1.5", "e-3", "ten", "Nancy", "info"]
    rows = [
        (any_decimal(rng), any_decimal(rng), rng.randint(-3, 5), "".join(rng.choices(pieces, k=rng.randint(0, 4))))
        for _ in range(1500)
    ]
    forms = [(of, text) for of, texts in DECIMAL_FORMS.items() for text in texts]
    tally = compare(load, "a: Decimal, b: Decimal, n: int, text: str", forms, rows)
    assert all(tally[text, "result"] > 300 for _, text in forms), tally
    assert not any(tally[f"a {op} b", "limit"] for op in ["+", "-", "*", "/", "<", "=="]), tally
    assert not tally["float(a)", "limit"] + tally["str(a)", "limit"], tally


def any_pattern(rng, depth=2):
    """Returns a pattern that cannot match empty text, and so may be repeated."""

    def atom():
        if depth and rng.random() < 0.35:
            options = "|".join(any_pattern(rng, depth - 1) for _ in range(rng.randint(1, 2)))
            return f"({rng.choice(['', '', '?:'])}{options})"
        return rng.choice([*"aab.,é", "[ab]", "[^a]", "[]a-c]", r"\d", r"\w", r"\s", r"\W", r"\.", r"\x41"])

    parts = [atom() + rng.choice(["", "", "+", "+?", "{2}", "{1,2}", "{1,}?"])]
    for _ in range(rng.randint(0, 2)):
        other = atom() + rng.choice(["", "*", "?", "*?", "??", "{,2}"])
        parts.insert(rng.randint(0, 1), other if rng.random() < 0.8 else rng.choice(["^", "$", r"\b", r"\Z"]))
    return "".join(parts)


def test_patterns_agree(load):
    rng, forms = random.Random(SEED), []
    patterns = ["", "a*", "a*?", "|a", r"\b", "$", "(?m)^|$", "(a)|(b)", "a{", "(?s).+", "(?i)[aé]+", "(a+)+(a+)+c"]
    while len(patterns) < 28:
        # The tables of larger patterns would not fit into one source file.
        if re.compile(pattern := any_pattern(rng)).groups <= 3 and pattern.lower().count(r"\w") < 2:
            patterns.append(pattern)
    for pattern in patterns:
        groups = re.compile(pattern).groups
        shown = " ".join(["{m.start()}", *(f"{{m[{number}]}}" for number in range(groups + 1))])
        function = rng.choice(["search", "search", "match", "fullmatch"])
        forms.append(("str", f"f'{shown}' if (m := re.{function}({pattern!r}, text)) else '-'"))
        forms.append(("str", f"re.sub({pattern!r}, r'<\\g<{rng.randint(0, groups)}>>', text)"))
    forms += [
        ("list[str]", f"re.{name}({pattern!r}, text)") for name in ("split", "findall") for pattern in patterns[:4]
    ]
    forms.append(("list[tuple[str, str]]", "re.findall('(a)|(b)', text)"))
    rows = [("".join(rng.choices("aaabbA1٣ ,.\n]{éÉ😀", k=rng.randint(0, 7))),) for _ in range(300)] + [("a" * 12,)]
    for half in (forms[::2], forms[1::2]):
        tally = compare(load, "text: Annotated[str, 28]", half, rows)
        assert all(tally[text, "result"] == len(rows) for _, text in half), tally


def test_a_pattern_does_not_take_exponential_time(load):
    source = "class Check(ringhold.Actor):\n    def it(self, text: str) -> bool: return bool(re.search('(a+)+c', text))"
    with ringhold.start(actors=[cls := load(source).Check], timeout=120) as cluster:
        assert [cluster.actors(cls)[1].it("a" * 62 + end) for end in ("c", "b", "bc")] == [True, False, False]


def test_digests_agree_for_every_length(load):
    rng = random.Random(SEED)
    rows = [
        ("é" * (length // 20) + "".join(rng.choices("09afAFg", k=length % 20)) + "~" * 18 * (length // 20),)
        for length in range(200)
    ]
    forms = [("str", f"hashlib.{name}(text.encode()).hexdigest()") for name in ("md5", "sha1", "sha256")]
    forms += [("int", "zlib.crc32(text.encode())"), ("int", "int(text[:9] if text.isascii() else '', 16)")]
    forms += [
        ("int", f"int(hashlib.md5(text.encode()).hexdigest(), 16) % {modulus}") for modulus in (1000, -7, "len(text)")
    ]
    tally = compare(load, "text: Annotated[str, 200]", forms, rows)
    assert all(tally[text, "result"] for _, text in forms) and not any(ending == "limit" for _, ending in tally), tally


def test_lengths_and_deviations_differ_by_at_most_their_last_bit(load):
    rng, differences = random.Random(SEED), Counter()

    def agree(got, expected):
        differences[got != expected] += 1
        return got == expected or abs(got - expected) <= math.ulp(expected)

    def numbers():
        base, spread = rng.choice([0, 0, 20, 1e9]), rng.choice([0, 1e-6, 1, 1000])
        return [round(base + rng.gauss(0, spread), rng.choice([1, 9])) for _ in range(rng.randint(0, 9))]

    rows = [(numbers(), rng.gauss(0, 1), rng.gauss(0, 1), rng.choice([1.0, 1e300, 1e-300])) for _ in range(2000)]
    forms = ["statistics.stdev(values)", "statistics.pstdev(values)", "math.hypot(x * scale, y * scale)"]
    forms += ["statistics.stdev(int(each) for each in values)"]
    compare(load, "values: list[float], x: float, y: float, scale: float", [("float", it) for it in forms], rows, agree)
    assert differences[False] > 6000 and differences[True] < 20, differences


def test_only_decimals_reach_a_decimal(tmp_path):
    ledger, posting = everyday_library.Ledger, everyday_library.Posting
    with ringhold.start(actors=[ledger], data_dir=tmp_path, timeout=120) as cluster:
        account = cluster.actors(ledger)[1]
        assert repr(account.post([posting(2)])) == "Decimal('2')"
        for wrong in (0.1, "0.1", None, Decimal("NaN"), Decimal(0.1)):
            with pytest.raises(ringhold.MessageError):
                account.post([posting(wrong)])
        rows = pa.table({"amount": pa.array([Decimal("1.50"), Decimal("-2.25")], pa.decimal128(9, 2))})
        for frame, fields in [(rows, {}), (rows.to_pandas(), {}), (None, {"amount": rows["amount"]})]:
            assert list(map(str, cluster.actors(ledger).ask_many(1, "double", frame, **fields))) == ["3.00", "-4.50"]
        options = ["--address", cluster.address, "--data-dir", tmp_path, "--deadline", "60s", "--json"]
        for text, shown in (("1e-1", '"0.1"'), ("ten", "expected a Decimal")):
            message = json.dumps({"Post": {"given": [{"amount": text, "memo": ""}]}})
            command = [cluster.binary, "actor", "ask", "ledger", "1", message, *options]
            assert shown in subprocess.run(command, capture_output=True, text=True).stdout
        assert (str(account.balance), str(account.fees), len(account.postings)) == ("2.10", "0", 2)
    with decimal.localcontext(prec=6), pytest.raises(ringhold.SourceError, match="default decimal context"):
        ringhold.testing.Cluster().actors(ledger)
