"""Python outside the subset is refused with its file, its line and a remedy. None of this needs a node."""

import linecache
import re
import sys

import pytest

import ringhold
from ringhold._source_file import classes_of
from ringhold._translate import expressions, translate

ACTOR = """
@ringhold.record
class Point:
    x: int
@dataclasses.dataclass
class Job:
    tries: int
def double(items: Annotated[list[int], 3]) -> Annotated[list[int], 3]:
    return items
TABLE, NAMES, SHARED, FEW = [1, 2, 3], {"a": 1}, [[0]] * 2, {1, 2}
class Other(ringhold.Actor):
    def size(self) -> int:
        return 1
    def keep(self, asker: ringhold.Asker[None] | None) -> None:
        asker = self.asker()
class Probe(ringhold.Actor):
    n: int
    x: float
    point: Point
    items: Annotated[list[int], 3]
    grid: Annotated[list[Annotated[list[int], 3]], 2]
    recent: Annotated[deque[int], 3]
    timer: ringhold.Timer
    stop: int
    name: Annotated[str, 8]
    counts: Annotated[dict[int, int], 3]
    jobs: list[Job]
    done: list[Job]
    ids: set[int]
    def _reset(self) -> int:
        self.items = [0] * 3
        return 0
    def _take(self, items: Annotated[list[int], 3]) -> None:
        self.items[0] = 1
    def go(self, n: int, given: Annotated[list[int], 3]) -> None:
"""


def refusal(load, source, code="invalid_source"):
    """Returns the error, which must be in the line that ends with `#`."""
    module = load(source)
    with pytest.raises(ringhold.SourceError) as raised:
        ringhold.start(actors=[module.Probe])
    [line] = [number for number, text in enumerate(source.splitlines(), 2) if text.endswith("#")]
    error = raised.value
    assert (error.file, error.line, error.code) == (module.__file__, line, code), error
    assert str(error).startswith(f"{module.__file__}:{line}: ")
    return str(error).splitlines()[0]


@pytest.mark.parametrize(
    ("body", "remedy"),
    [
        ("self.n = self.n / 2 #", "write `int(…)`"),
        ("self.n = 18446744073709551616 #", "write a float"),
        ("if n:\n    a = 1\nself.n = a #", "assign it before"),
        ("for i in range(3): pass\nself.n = i #", "assign it before"),
        ("self.count = 1 #", "declare a new attribute"),
        ("self.n = self.count #", "declare it in the class"),
        ("self.n = x #", "write `self.x`"),
        ("self.n = self.now().hour #", "remove the parentheses"),
        ("self.n = self.tell(Probe, 1).go(1, given) #", "gives no reply"),
        ("self.n = missing #", "define or import it"),
        ("NAMES['b'] = 1 #", "change a `.copy()`"),
        ("self.n = self.counts[self.x] #", "write `int(…)`"),
        ("for k in self.counts: #\n    del self.counts[k]", "loop over a `.copy()`"),
        ("del self.items[0] #", "ringhold.AtMost(3)"),
        ("self.name = f'{self.x}' #", "{x:.2f}"),
        ("self.name += n #", "write an f-string"),
        ("match n:\n    case self.n: pass #", "if x =="),
        ("match given: #\n    case _: pass", "a tuple of its items"),
        ("match n:\n    case Point(): pass #", "can never match"),
        ("match n, n:\n    case (a, *rest): pass #", "write `_`"),
        ("match self.point:\n    case Point(y=1): pass #", "each of its fields"),
        ("match n:\n    case {1: a}: pass #", "name each part"),
        ("match n:\n    case a: pass\nself.n = a #", "assign it before"),
        ("match n:\n    case 1: a = 1\nself.n = a #", "assign it before"),
        ("return ringhold.LATER #", "keep `self.asker()`"),
        ("self.forward(Probe, 1).go(n, given) #", "write `return self.forward"),
        ("return self.forward(Other, 1).size() #", "that result too"),
        ("return self.forward(Other, 1).keep(None) #", "cannot go to another class"),
        ("self.point.x = 1 #", "dataclasses.replace"),
        ("self.n = self.items[3] #", "there are 3 items"),
        ("return 5 #", "annotate the function's result"),
        ("self.go(n, given) #", "write a loop, or send a message"),
        # Python would share these containers.
        ("self.grid = [[0] * 3] * 2 #", "for _ in range(M)"),
        ("self.grid = [self.items, self.items] #", "copy.deepcopy"),
        ("other = copy.deepcopy(SHARED) #", "for _ in range(M)"),
        ("TABLE[0] = 1 #", "change a `.copy()`"),
        ("self.n = self.items[self._reset()] #", "two statements"),
        ("for item in self.items: #\n    self._reset()", "loop over a `.copy()`"),
        ("for row in self.grid: #\n    self.grid.reverse()\n    self.n = row[0]\n    break", "loop over a `.copy()`"),
        ("self.counts = dict.fromkeys(self.ids, 0) #", "sorted(…)"),
        ("self.n = sum(self._reset() for _ in self.ids) #", "sorted(…)"),
        ("self.items.sort(key=lambda item: self.items.count(item)) #", "sorted(…)"),
        ("xs = [1]\nxs[-1] += xs.append(2) or 1 #", "two statements"),
        ("for item in self.recent: #\n    self.recent.append(1)", "loop over a `.copy()`"),
        ("self.items.append(1) #", "ringhold.AtMost(3)"),
        ("pair = (n, n)\npair[0] = 1 #", "change a list"),
        ("(n, n).sort() #", "write a helper function"),
        ("for i, item in reversed(enumerate(given)): pass #", "reversed(list("),
        ("self.n = sum(1 for a in given for n in range(n)) #", "rename one"),
        ("self.n = max((self._reset() for _ in given), default=self.n) #", "an earlier statement"),
        ("for _ in given:\n    self.n = _ #", "give the variable a name"),
        ("self.stop() #", "rename the attribute"),
        ("other = self.timer #", "use the attribute itself"),
        ("print(n) #", "self.log"),
        ("self.log(f'{self.x:.2f}') #", "plain numbers"),
        ("self.x = random.random() #", "self.random()"),
        ("self.x = float(decimal.Decimal(self.x)) #", 'Decimal(f"{x:.2f}")'),
        ("self.n = decimal.Decimal(n) #", "int(…)"),
        ("if decimal.Decimal(n) > 0.5: pass #", "as a `Decimal` too"),
        ("self.n = int((sum([decimal.Decimal(n)]) - 1) // 2) #", "with `Decimal(0)`"),
        ("re.sub('a', lambda found: 'b', 'a') #", "cannot be a function"),
        ("re.match(str(n), 'a') #", "must be constant"),
        ("re.match('(?=a)', 'a') #", "two patterns"),
        ("re.match('(a*)*', 'a') #", "what may be empty"),
        ("re.match('(a{99}){99}', 'a') #", "test the length"),
        ("re.match('(', 'a') #", "pattern is invalid"),
        ("re.match('a', 'a')[1] #", "no such group"),
        ("data = 'a'.encode() #", "no `bytes`"),
        ("self.n = datetime.now().hour #", "timezone.utc"),
        ("self.name = f'{datetime.now():%H}' #", "timezone.utc"),
        ("day = datetime.now().date() #", "timezone.utc"),
        ("age = datetime.now() - self.now #", "timezone.utc"),
        ("start = datetime.now(UTC)\nage = datetime.now() - start #", "uses a time with a zone"),
        ("age = datetime.now() - datetime(2020, 1, 1, tzinfo=UTC) #", "timezone.utc"),
        ("age = datetime.now() - datetime(n, 1, 1, tzinfo=UTC) #", "timezone.utc"),
        ("age = datetime.now() - datetime.fromtimestamp(n, UTC) #", "timezone.utc"),
        # The result of a message never reaches its sender.
        ("if not self.tell(Other, 1).size(): pass #", "gives no reply"),
        ("size = self.tell(Other, 1).size() #", "gives no reply"),
        ("assert self.after(1).go(n, given) is None #", "gives no reply"),
        ("self.tell(Other, 1).size() or self._reset() #", "gives no reply"),
        ("def size():\n    return self.tell(Other, 1).size() #\nassert size()", "gives no reply"),
        # The class lacks `key: str`.
        ("self.name = self.key #", "`key: str`"),
        ("self.name = 'a' + self.key #", "`key: str`"),
        ("self.n = len(self.key) #", "`key: str`"),
        ("name = self.key\nself.name = name.upper() #", "`key: str`"),
        ("self.name = self.key[:2] #", "`key: str`"),
        ("assert self.key == 'a' #", "`key: str`"),
        ("assert self.key < 'a' #", "`key: str`"),
        ("assert 'a' in self.key #", "`key: str`"),
        ("self.n = NAMES[self.key] #", "`key: str`"),
        ("self.point = self.key #", "give both the same type"),
        # CPython raises for these.
        ("'%d%' % n #", "write `%%`"),
        ("'{0} of {}'.format(n, 9) #", "number all of them"),
        ("'Dear {'.format(n) #", "for a brace"),
        ("'{!x}'.format(n) #", "is invalid"),
        ("'{:{:{}}}'.format(n, 1, 1) #", "is invalid"),
        ("'{:{}}'.format(n, n) #", "must be constant"),
        ("len(reversed(given)) #", "len(list("),
        ("len(zip(given, given)) #", "len(list("),
        ("next(range(n)) #", "next(iter("),
        ("next(self.counts.keys()) #", "next(iter("),
        ("list(reversed(iter(given))) #", "reversed(list("),
        ("n in range() #", "cannot call `range`"),
        ("max(n, n, default=0) #", "remove it"),
        ("isinstance(n, None) #", "name them"),
        ("math.isclose(n, 1, 0.1) #", "cannot call"),
        ("math.fsum([self.name]) #", "expected a number"),
        ("self.name.count(0) #", "expected text"),
        ("self.name.split(',', None) #", "expected a number"),
        ("'a'.strip(1) #", "cannot call `strip`"),
        ("(n, n)['a':] #", "expected a number"),
        ("dataclasses.asdict(given) #", "pass a dataclass"),
        ("Job(1) in self.counts #", "unhashable"),
        ("n in {Job(1)} #", "unhashable"),
        ("self.tell(Probe, 1) #", "add the message"),
        ("self.tell(Probe, 1)._reset() #", "public methods are `go`"),
        ("self.tell(Probe, 1).go(1) #", "only `(n, given)`"),
        ("self.tell(Probe, 'a').go(1, given) #", "declare `key: str`"),
        ("self.after(1.5).go(1, given) #", "timedelta(seconds=1.5)"),
        ("self.emit(n) #", "a class with `@ringhold.record`"),
        ("self.emit(None) #", "a class with `@ringhold.record`"),
        ("self.emit() #", "only `(event)`"),
        ("self.ask('go') #", "let it tell you back"),
        ("try: #\n    pass\nfinally:\n    pass", "after the `try`"),
        ("import os #", "top of the file"),
        ("global TABLE #", "attribute of an actor"),
        ("self.n = (\n    n +\n    (lambda: 1) #\n)", "write a function"),
    ],
)
def test_a_statement_is_refused(body, remedy, load):
    assert remedy in refusal(load, ACTOR + "".join(f"        {line}\n" for line in body.splitlines()))


@pytest.mark.parametrize(
    ("members", "remedy"),
    [
        ("names: Annotated[dict[float, int], 2] #", "use an integer"),
        ("who: ringhold.Asker[int] #", "`Asker[int] | None`"),
        ("def add(self) -> ringhold.Asker[int]: pass #", "return another value"),
        ("def add(self): self._keep() #\n    def _keep(self): self.asker()", "only a public method"),
        ("def add(self): self.keep() #\n    def keep(self): self.asker()", "forward the message"),
        ("items: Annotated[list[int], 0] #", "a number from 1"),
        ("either: int | timedelta #", "| None`"),
        ("who: uuid.UUID #", "`UUID | None`"),
        ("key: float #", "`Annotated[str, N]`"),
        ("größe: int #", "in ASCII"),
        ("_key: int #", "choose another"),
        ("other: 'Missing' #", "Define it at the top level"),
        ("def __init__(self): pass #", "limit: int = 10"),
        ("def add(self, n): pass #", "`n: int`"),
        ("at: float = dataclasses.field(default_factory=random.random) #", "in a method"),
        ("def add(self, *all: int): pass #", "name each parameter"),
        ("def add(): pass #", "needs `self`"),
        ("def add(self) -> int: pass #", "add a `return`"),
        ("async def add(self): pass #", "write a plain `def`"),
        ("def Go(self): pass\n    def go(self): pass #", "rename one"),
        ("@functools.cache\n    def add(self): pass #", "remove it"),
    ],
)
def test_a_declaration_is_refused(members, remedy, load):
    assert remedy in refusal(load, f"class Probe(ringhold.Actor):\n    def go(self): pass\n    {members}")


@pytest.mark.parametrize(
    ("before", "remedy"),
    [
        ("@ringhold.record\nclass It:\n    x: 'It | None' #", "store an index or a key"),
        ("@ringhold.record\nclass It:\n    def __eq__(self, other): pass #", "with a plain name"),
        ("@ringhold.record\nclass It:\n    x: dataclasses.InitVar[int] #", "a function that makes the record"),
        ("class It(enum.Flag): #\n    A = 1", "write an `Enum`"),
    ],
)
def test_a_type_is_refused_where_it_is_defined(before, remedy, load):
    assert remedy in refusal(load, f"{before}\nclass Probe(ringhold.Actor):\n    def go(self, it: It): pass")


@pytest.mark.parametrize(
    ("body", "remedy", "followed"),
    [
        (
            "self.jobs[0].tries += 1\nself.done.append(self.jobs[0]) #",
            "remove it from `self.jobs`",
            "self.jobs[0].tries += 1\nself.done.append(self.jobs[0])\ndel self.jobs[0]",
        ),
        (
            "job = Job(0)\njob.tries = n\nself.done.append(job)\nself.jobs.append(job) #",
            "copy.deepcopy",
            "job = Job(0)\njob.tries = n\nself.done.append(job)\nself.jobs.append(copy.deepcopy(job))",
        ),
        (
            "for job in self.jobs[:2]:\n    job.tries = 0 #",
            "in the attribute that holds it",
            "for at in range(2):\n    self.jobs[at].tries = 0",
        ),
        (
            "some = self.jobs[:2]\nself.jobs[0].tries = 5\nself.n = some[0].tries #",
            "from their collection again",
            "self.jobs[0].tries = 5\nsome = self.jobs[:2]\nself.n = some[0].tries",
        ),
        (
            "for job in self.jobs: #\n    self.jobs.remove(job)",
            "leave the loop",
            "for job in self.jobs:\n    self.jobs.remove(job)\n    break",
        ),
        ("self.n = list(self.ids)[0] #", "sorted(…)", "self.n = sorted(self.ids)[0]"),
        ("self.n = self.ids.pop() #", "min(…)", "self.n = min(self.ids)\nself.ids.remove(self.n)"),
        ("self.name = str(self.x) #", "{x:.2f}", "self.name = f'{self.x:.2f}'"),
        ("when = datetime.utcnow() #", "datetime.now(timezone.utc)", "when = datetime.now(timezone.utc)"),
        ("day = date.today() #", "datetime.now(timezone.utc).date()", "day = datetime.now(timezone.utc).date()"),
        ("self.x = n\nassert isinstance(self.x, int) #", "its value", "self.x = n\nassert self.x == int(self.x)"),
        (
            "while datetime.now(UTC) < self.now + timedelta(1): pass #",
            "self.after",
            "self.after(timedelta(1)).go(n, given)",
        ),
        (
            "try:\n    self.n = 1 // n\nexcept ZeroDivisionError as error:\n    self.name = str(error) #",
            "an `except` for each class",
            "try:\n    self.n = 1 // n\nexcept ZeroDivisionError as error:\n    raise ValueError from error",
        ),
        ("self.n = random.choice(given) #", "self.random()", "self.n = given[int(self.random() * len(given))]"),
    ],
)
def test_a_remedy_is_accepted(body, remedy, followed, load, tmp_path):
    def source(text):
        return ACTOR + "".join(f"        {line}\n" for line in text.splitlines())

    assert remedy in refusal(load, source(body))
    ringhold._source_file.write(translate([load(source(followed)).Probe]), tmp_path / "a.rs", ringhold._binary.find())


def test_one_run_reports_all_problems_but_not_their_consequences(load):
    source = """
class Probe(ringhold.Actor):
    blob: bytes #
    n: int
    def typeless(self, n): pass #
    def go(self, n: int) -> int:
        size = len(self.blob)
        self.typeless(size)
        text = open("file") #
        if text:
            self.missing = 1 #
        for line in text:
            self.n += len(line) + size
            print(line) #
        return self._helper(n) + self._helper(size)
    def _helper(self, n):
        return n @ 2 #
"""
    with pytest.raises(ringhold.SourceError, match="6 problems$") as raised:
        translate([load(source).Probe])
    lines = [number for number, text in enumerate(source.splitlines(), 2) if text.endswith("#")]
    assert [each.line for each in raised.value.problems] == lines and raised.value.line == lines[0]
    many = "class Many(ringhold.Actor):\n    def go(self):\n" + "        print(1)\n" * 60
    with pytest.raises(ringhold.SourceError, match="60 problems, of which 50 are shown$"):
        translate([load(many).Many])


def method(body, before="", head="(self, n: int) -> None"):
    mark = "" if "#" in body else " #"
    return f"{before}\nclass Probe(ringhold.Actor):\n    def go{head}:{mark}\n        {body}"


def doubled(first, step, count=40):
    return "\n".join([first, *(step.format(new=number + 1, old=number) for number in range(count))])


RECORDS = doubled("class T0(NamedTuple): a: int", "class T{new}(NamedTuple): a: T{old}; b: T{old}", 12)
TOO_LARGE = {
    "repeated text": (method("len('ab' * 10**10) #"), "a shorter one"),
    "padded text": (method("f'{1:9999999999}' #"), "a shorter one"),
    "joined text": (method("('a' * 10**6).join('b' * 10**6) #"), "bytes of Rust"),
    "calls": (method("f40(n)", doubled("def f0(a): return a", "def f{new}(a): return f{old}(a) + f{old}(a)")), "steps"),
    "constant": (method("len(MANY)", "MANY = list(range(10**6))"), "steps"),
    "records": (method("pass", RECORDS, "(self, it: tuple[T12, T12])"), "in a list"),
    "aliases": (method("it: A40 #", doubled("A0 = int", "A{new} = tuple[A{old}, A{old}]")), "in a list"),
    "lists": (method("it: Annotated[list[Row], 10**6] #", "Row = Annotated[list[int], 10**6]"), "smaller sizes"),
    "sum": (method(" + ".join(["n"] * 400) + " #"), "split it"),
    "cycle": (method("len(ENDLESS) #", "ENDLESS = {}; ENDLESS[0] = ENDLESS"), "split it"),
}


@pytest.mark.parametrize("name", TOO_LARGE)
def test_a_limit_ends_the_translation(name, load):
    source, remedy = TOO_LARGE[name]
    assert remedy in refusal(load, source, "source_limit")


@pytest.mark.parametrize(("raised", "code"), [(KeyError, "invalid_source"), (MemoryError, "source_limit")])
def test_an_exception_in_the_translator_is_a_refusal(raised, code, load, monkeypatch):
    def fail(*_):
        raise raised

    monkeypatch.setattr(expressions, "binary", fail)
    assert "cannot translate this" in refusal(load, method("n + 1 #"), code)


@pytest.mark.parametrize("name", ["calendar", "mailbox", "ringhold"])
def test_a_file_may_have_the_name_of_a_module(name, tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "path", [*sys.path])
    before = "from __future__ import annotations\nfrom datetime import date\nimport ringhold\ndef same(x): return x"
    (file := tmp_path / f"{name}.py").write_text(method("same(day)", before, "(self, day: date)") + "\n    day: date")
    translate(classes_of(file))


@pytest.mark.parametrize(
    ("head", "body"),
    [
        ("(self)", "return self.after(1).go()"),
        ("(self) -> None", "return self.after(1).size()"),
        ("(self, n: int)", "n and self.after(1).size()"),
        ("(self, n: int)", "self.after(1).size() if n else None"),
    ],
)
def test_a_message_may_be_sent_wherever_no_result_is_lost(head, body, load):
    translate([load(method(f"{body}\n    def size(self) -> int: return 1", head=head)).Probe])


@pytest.mark.parametrize(
    ("head", "rest"),
    [
        ("(self) -> datetime", "return now"),
        ("(self) -> dict", "return {'at': now}"),
        ("(self, at: datetime)", "assert at < now"),
        ("(self)", "self.emit(Seen(now))"),
        ("(self)", "self.tell(Other, 1).see(now)"),
        ("(self)", "assert self.at < now\n    at: datetime = datetime(2020, 1, 1, tzinfo=UTC)"),
    ],
)
def test_a_time_without_a_zone_stays_in_its_actor(head, rest, load):
    before = "class Seen(NamedTuple): at: datetime\nclass Other(ringhold.Actor):\n    def see(self, at: datetime): pass"
    assert "timezone.utc" in refusal(load, method(f"now = datetime.now() #\n        {rest}", before, head))


STAMPED = """
clock = datetime.now
def age(at): return clock() - at
@dataclasses.dataclass
class Visit:
    at: datetime
    {}
class Probe(ringhold.Actor):
    last: Visit
    def go(self) -> None:
        self.last = Visit(datetime.now()) #
    {}
"""


@pytest.mark.parametrize(
    ("of_record", "of_actor"),
    [
        ("", "@property\n    def late(self): return datetime.now() > self.last.at"),
        ("", "@functools.cached_property\n    def late(self): return age(self.last.at)"),
        ("", "def _late(self): return max(self._time(), self.last.at)\n    def _time(self): return datetime.now()"),
        ("", "def _late(self): return any(it.at.date() < date.today() for it in [self.last])"),
        ("@property\n    def late(self): return datetime.now() - self.at", ""),
    ],
)
def test_a_client_never_compares_a_stored_time_with_local_time(of_record, of_actor, load):
    assert re.search("late`.*timezone.utc", refusal(load, STAMPED.format(of_record, of_actor)))


def test_a_decorator_is_not_ignored(load):
    decorator = "def twice(f):\n    @functools.wraps(f)\n    def inner(self): f(self); f(self)\n    return inner\n"
    assert "remove it" in refusal(
        load, f"{decorator}class Probe(ringhold.Actor):\n    @twice #\n    def go(self): pass"
    )


def test_a_cell_of_a_notebook_supplies_its_source(monkeypatch):
    cell = "import ringhold\nclass Probe(ringhold.Actor):\n    n: {}\n    def go(self) -> None:\n        self.n += 1\n"

    def run(name, text, is_known=True):
        if is_known:
            monkeypatch.setitem(linecache.cache, name, (len(text), None, text.splitlines(True), name))
        exec(compile(text, name, "exec"), namespace := {"__name__": "cells"})
        return translate([namespace["Probe"]])

    assert "//@ line 5 of <cell 1>: self.n += 1" in run("<cell 1>", cell.format("int")).text
    with pytest.raises(ringhold.SourceError, match="^<cell 2>:3: the items need a type"):
        run("<cell 2>", cell.format("list"))
    with pytest.raises(ringhold.SourceError, match="define it in a file or a notebook"):
        run("<stdin>", cell.format("int"), is_known=False)


def test_the_order_of_methods_does_not_change_the_layout(load):
    methods = ["    def b(self) -> int: return 1\n", "    def a(self, n: int) -> float | None: return None\n"]
    texts = [
        translate([load("class A(ringhold.Actor):\n" + "".join(each)).A]).text for each in (methods, methods[::-1])
    ]
    assert texts[0].partition("pub fn handle")[0] == texts[1].partition("pub fn handle")[0]


def test_a_long_match_is_not_nested(load, tmp_path):
    cases = "".join(f"            case {n}: return {n * n}\n" for n in range(100))
    module = load(f"class A(ringhold.Actor):\n    def go(self, n: int) -> int:\n        match n:\n{cases}")
    ringhold._source_file.write(translate([module.A]), tmp_path / "a.rs", ringhold._binary.find())
