"""Functions of Python's standard library, written in the subset itself. `Scope.library` inlines them.

The parameters take the types of their arguments, and a loop may run over any set. A branch whose condition is constant
is left out, so it may be meant for other types.
"""

# mypy: ignore-errors

from __future__ import annotations

import math
from calendar import IllegalMonthError
from statistics import StatisticsError
from typing import Annotated

from .._declare import AtMost

# The translator implements these itself: see `calls`.


def limit(condition, cause):
    """Faults unless the condition holds, where CPython would go on."""


def size(text):
    """Returns the number of bytes."""


def cut(text, start, end):
    """Returns the text between two offsets of bytes."""


def find_bytes(text, part, start):
    """Returns the first offset of a part from `start` on, or -1."""


def space_at(text, offset):
    """Returns the bytes of the white space character at an offset, or 0."""


def byte_at(text, offset): ...


def from_ymd(year, month, day):
    """Returns the date, or `None` if there is no such date."""


def present(value):
    """Returns a value that is known not to be `None`."""


def from_micros(micros):
    """Returns the time this many microseconds after the start of 1970."""


def real(number):
    """Like `float`, but it does not parse text."""


def multiply_add(a, b, addend):
    """Rounds only once."""


# Sequences. A tuple of one item compares as the items of collections do.


def equal_sequences(a, b):
    return len(a) == len(b) and all((x,) == (y,) for x, y in zip(a, b, strict=False))


def equal_dicts(a, b):
    return len(a) == len(b) and all(key in b and (a[key],) == (b[key],) for key in a)


def equal_sets(a, b):
    return len(a) == len(b) and all(item in b for item in a)


def repeat(items, count):
    made = []
    for _ in range(count if items else 0):
        made.extend(items)
    return made


def rotate(items, steps=1):
    for _ in range(-steps % len(items) if items else 0):
        items.append(items.popleft())


def bisect_left(items, item, /):
    low, high = 0, len(items)
    while low < high:
        middle = (low + high) // 2
        if items[middle] < item:
            low = middle + 1
        else:
            high = middle
    return low


def bisect_right(items, item, /):
    low, high = 0, len(items)
    while low < high:
        middle = (low + high) // 2
        if item < items[middle]:
            high = middle
        else:
            low = middle + 1
    return low


def insort_left(items, item, /):
    items.insert(bisect_left(items, item), item)


def insort_right(items, item, /):
    items.insert(bisect_right(items, item), item)


# A program can see the order of a heap's list, so these make the same comparisons as CPython.


def _raise_item(heap, at, top):
    while at > top and heap[at] < heap[(at - 1) // 2]:
        parent = (at - 1) // 2
        heap[at], heap[parent] = heap[parent], heap[at]
        at = parent


def _sink_item(heap, top):
    at = top
    while 2 * at + 1 < len(heap):
        child = 2 * at + 1
        if child + 1 < len(heap) and not heap[child] < heap[child + 1]:
            child += 1
        heap[at], heap[child] = heap[child], heap[at]
        at = child
    _raise_item(heap, at, top)


def heappush(heap, item, /):
    heap.append(item)
    _raise_item(heap, len(heap) - 1, 0)


def heappop(heap, /):
    heap[0], heap[-1] = heap[-1], heap[0]
    first = heap.pop()
    _sink_item(heap, 0)
    return first


def heapify(heap, /):
    for at in reversed(range(len(heap) // 2)):
        _sink_item(heap, at)


# Dicts.


def update_dict(target, other):
    for key, item in other.items():
        target[key] = item


def add_pairs(target, pairs):
    for key, item in pairs:
        target[key] = item


def merged(a, b):
    made = {}
    made.update(a)
    made.update(b)
    return made


def fromkeys(keys, item=None):
    return {key: item for key in keys}


def popitem(entries, last=True):
    if not entries:
        raise KeyError("the dict is empty")
    key = next(reversed(entries)) if last else next(iter(entries))
    return key, entries.pop(key)


def move_to_end(entries, key):
    entries[key] = entries.pop(key)


def add_counts(counts, other, sign):
    for key, count in other.items():
        counts[key] += sign * count


def count_items(counts, items, sign):
    for item in items:
        counts[item] += sign


def total(counts):
    return sum(counts.values())


def most_common(counts, most=None):
    ranked = sorted(counts.items(), key=lambda entry: entry[1], reverse=True)
    if most is None:
        return ranked
    else:
        return ranked[: max(most, 0)]


# Sets.


def union(a, b):
    made = set()
    made.update(a)
    made.update(b)
    return made


def intersection(a, b):
    return {item for item in a if item in b}


def difference(a, b):
    return {item for item in a if item not in b}


def symmetric_difference(a, b):
    return union(difference(a, b), difference(b, a))


def issubset(a, b):
    return all(item in b for item in a)


def issuperset(a, b):
    return all(item in a for item in b)


def isdisjoint(a, b):
    return not any(item in b for item in a)


def update_set(target, other):
    for item in other:
        target.add(item)


def intersection_update_set(target, other):
    for item in difference(target, other):
        target.discard(item)


def difference_update_set(target, other):
    for item in intersection(target, other):
        target.discard(item)


def symmetric_difference_update_set(target, other):
    for item in union(other, ()):
        if item in target:
            target.discard(item)
        else:
            target.add(item)


# Text.


def split(text, separator=None, most=-1):
    parts, start = [], 0
    if separator is None:
        while True:
            while space_at(text, start):
                start += space_at(text, start)
            if start == size(text):
                return parts
            end = size(text) if len(parts) == most else start
            while end < size(text) and not space_at(text, end):
                end += 1
            parts.append(cut(text, start, end))
            start = end
    else:
        if not separator:
            raise ValueError("empty separator")
        while len(parts) != most and find_bytes(text, separator, start) >= 0:
            end = find_bytes(text, separator, start)
            parts.append(cut(text, start, end))
            start = end + size(separator)
        parts.append(cut(text, start, size(text)))
        return parts


def rsplit(text, separator=None, most=-1):
    if separator is None:
        return [part[::-1] for part in reversed(split(text[::-1], None, most))]
    else:
        return [part[::-1] for part in reversed(split(text[::-1], separator[::-1], most))]


def compare_digest(a, b, /):
    """Does not stop at the first difference."""
    if not (a.isascii() and b.isascii()):
        raise TypeError("comparing strings with non-ASCII characters is not supported")
    difference = size(a) ^ size(b)
    for at in range(min(size(a), size(b))):
        difference |= byte_at(a, at) ^ byte_at(b, at)
    return difference == 0


def splitlines(text):
    limit(not any(each in "\r\v\f\x1c\x1d\x1e\x85\u2028\u2029" for each in text), "ValueError: an unusual line break")
    lines = text.split("\n")
    if not lines[-1]:
        lines.pop()
    return lines


def partition(text, separator):
    if not separator:
        raise ValueError("empty separator")
    at = find_bytes(text, separator, 0)
    end = at + size(separator) if at >= 0 else size(text)
    at = at if at >= 0 else end
    return cut(text, 0, at), cut(text, at, end), cut(text, end, size(text))


def rpartition(text, separator):
    if not separator:
        raise ValueError("empty separator")
    at = _last(text, separator)
    end = at + size(separator) if at >= 0 else 0
    return cut(text, 0, max(at, 0)), cut(text, max(at, 0), end), cut(text, end, size(text))


def _last(text, part):
    at = -1
    while find_bytes(text, part, at + 1) >= 0:
        at = find_bytes(text, part, at + 1)
    return at


def find(text, part):
    at = find_bytes(text, part, 0)
    return len(cut(text, 0, at)) if at >= 0 else -1


def rfind(text, part):
    at = _last(text, part)
    return len(cut(text, 0, at)) if at >= 0 else -1


def index(text, part):
    if part not in text:
        raise ValueError("substring not found")
    return find(text, part)


def count(text, part):
    if not part:
        return len(text) + 1
    found, at = 0, find_bytes(text, part, 0)
    while at >= 0:
        found += 1
        at = find_bytes(text, part, at + size(part))
    return found


def replace(text, old, new, most=-1):
    limit(old != "", "ValueError: the text to replace is empty")
    made: str = ""
    start, found = 0, 0
    while found != most and find_bytes(text, old, start) >= 0:
        at = find_bytes(text, old, start)
        made += cut(text, start, at) + new
        start, found = at + size(old), found + 1
    made += cut(text, start, size(text))
    return made


def removeprefix(text, prefix):
    return cut(text, size(prefix) if text.startswith(prefix) else 0, size(text))


def removesuffix(text, suffix):
    return cut(text, 0, size(text) - size(suffix) if text.endswith(suffix) else size(text))


def strip_characters(text, characters, left, right):
    start, end = 0, len(text)
    while left and start < end and text[start] in characters:
        start += 1
    while right and start < end and text[end - 1] in characters:
        end -= 1
    return text[start:end]


def repeat_text(text, count):
    made: str = ""
    for _ in range(count if text else 0):
        made += text
    return made


def ljust(text, width, fill=" "):
    if len(fill) != 1:
        raise TypeError("the fill must be one character")
    return text + fill * (width - len(text))


def rjust(text, width, fill=" "):
    if len(fill) != 1:
        raise TypeError("the fill must be one character")
    return fill * (width - len(text)) + text


def zfill(text, width):
    signs = 1 if text.startswith(("+", "-")) else 0
    return text[:signs] + "0" * (width - len(text)) + text[signs:]


def ordinal(text):
    if len(text) != 1:
        raise TypeError("ord() expected a character")
    code = byte_at(text, 0) if size(text) == 1 else byte_at(text, 0) & 0xFF >> size(text) + 1
    for at in range(1, size(text)):
        code = code << 6 | byte_at(text, at) & 0x3F
    return code


def _digits(text):
    """Returns the number and the count of its digits, or a count of zero if the text has anything else."""
    number, digits = 0, 0
    for at in range(size(text)):
        byte = byte_at(text, at)
        if 48 <= byte <= 57:
            number, digits = number * 10 + (byte - 48), digits + 1
        elif byte != 95 or at in (0, size(text) - 1) or byte_at(text, at - 1) == 95:
            return 0, 0
    return number, digits


def _unsigned(text):
    limit(size(text) == len(text), "ValueError: a number must be written in ASCII")
    limit(not any(28 <= byte_at(text, at) <= 31 for at in range(size(text))), "ValueError: a control character")
    bare = text.strip()
    return cut(bare, 1 if bare.startswith(("+", "-")) else 0, size(bare)), -1 if bare.startswith("-") else 1


def parse_int(text):
    unsigned, sign = _unsigned(text)
    number, digits = _digits(unsigned)
    if not digits:
        raise ValueError("invalid literal for int()")
    return sign * number


def parse_hex(text, modulus=None):
    number = 0
    for at in range(size(text)):
        byte = byte_at(text, at)
        is_digit = 48 <= byte <= 57 or 97 <= byte | 32 <= 102
        if not is_digit and 32 < byte < 128 and byte not in (43, 45, 88, 95, 120):
            raise ValueError("invalid literal for int()")
        limit(is_digit, "ValueError: a hexadecimal number must consist of its digits alone")
        number = number * 16 + (byte - 48 if byte <= 57 else (byte | 32) - 87)
        if modulus is not None:
            number %= modulus or 1
    if not text:
        raise ValueError("invalid literal for int()")
    if modulus is None:
        return number
    else:
        return number % modulus


def parse_float(text):
    unsigned, sign = _unsigned(text.lower())
    if unsigned in ("inf", "infinity", "nan"):
        return math.nan if unsigned == "nan" else sign * math.inf
    mantissa, mark, exponent = unsigned.partition("e")
    before, _, after = mantissa.partition(".")
    whole, whole_digits = _digits(before)
    fraction, places = _digits(after)
    power, power_digits = _digits(cut(exponent, 1 if exponent.startswith(("+", "-")) else 0, size(exponent)))
    if (before and not whole_digits) or (after and not places) or not (before or after) or (mark and not power_digits):
        raise ValueError("could not convert string to float")
    number, power = whole * 10**places + fraction, (-power if exponent.startswith("-") else power) - places
    # Both operands are exact, so the result is rounded only once.
    limit(number <= 2**53 and abs(power) <= 18, "ValueError: the number has too many digits")
    scale = float(10 ** abs(power))
    return sign * (float(number) * scale if power >= 0 else float(number) / scale)


# Numbers.


def round_integer(number, digits):
    if digits >= 0:
        return number
    if digits < -19 or (digits == -19 and abs(number) <= 5 * 10**18):
        return 0
    unit = 10**-digits
    low, rest = divmod(number, unit)
    return (low + (2 * rest > unit or (2 * rest == unit and low % 2 == 1))) * unit


def gcd(a, b):
    while b:
        a, b = b, a % b
    return abs(a)


def isclose(a, b, *, rel_tol=1e-9, abs_tol=0.0):
    if rel_tol < 0 or abs_tol < 0:
        raise ValueError("tolerances must be non-negative")
    x, y = real(a), real(b)
    if x == y or math.isinf(x) or math.isinf(y):
        return x == y
    return abs(y - x) <= abs(rel_tol * y) or abs(y - x) <= abs(rel_tol * x) or abs(y - x) <= abs_tol


def hypot(x, y):
    """Corrects a first estimate by the exact error of its square."""
    large, small = (abs(x), abs(y)) if abs(x) > abs(y) else (abs(y), abs(x))
    if math.isinf(x) or math.isinf(y):
        return math.inf
    if not small:
        return large
    scale = 2.0**-600 if large > 1e100 else 2.0**600 if large < 1e-100 else 1.0
    large, small = large * scale, small * scale
    estimate = math.sqrt(multiply_add(large, large, small * small))
    errors = multiply_add(large, large, -large * large) + multiply_add(small, small, -small * small)
    rest = large * large - estimate * estimate + small * small + errors
    return (estimate + (rest - multiply_add(estimate, estimate, -estimate * estimate)) / (2.0 * estimate)) / scale


def _exact_parts(numbers):
    """Returns floats that do not overlap, in ascending order of size, whose exact sum is that of the numbers."""
    parts: Annotated[list[float], AtMost(64)] = []
    for number in numbers:
        rest, kept = real(number), 0
        for at in range(len(parts)):
            small, large = (parts[at], rest) if abs(parts[at]) < abs(rest) else (rest, parts[at])
            rest = large + small
            if error := small - (rest - large):
                parts[kept] = error
                kept += 1
        limit(math.isfinite(rest), "OverflowError: the sum is not finite")
        del parts[kept:]
        if rest:
            parts.append(rest)
    return parts


def fsum(numbers):
    parts, rounded, error = _exact_parts(numbers), 0.0, 0.0
    while parts and not error:
        small = parts.pop()
        large, rounded = rounded, rounded + small
        error = small - (rounded - large)
    # If the error is half a unit, the next part decides the direction.
    if parts and error and (error < 0) == (parts[-1] < 0) and (rounded + 2 * error) - rounded == 2 * error:
        return rounded + 2 * error
    return rounded


def fmean(numbers):
    if len(numbers) < 1:
        raise StatisticsError("fmean requires at least one data point")
    return fsum(numbers) / len(numbers)


def mean(numbers):
    """Rounds the exact mean. The rest beyond a first estimate is summed exactly, and corrects it."""
    if len(numbers) < 1:
        raise StatisticsError("mean requires at least one data point")
    estimate = fsum(numbers) / len(numbers)
    rest = fsum([float(number) for number in numbers] + [-estimate for _ in numbers]) / len(numbers)
    low, high = estimate + rest * (1 - 2.0**-50), estimate + rest * (1 + 2.0**-50)
    if low != high:
        # The mean is very close to the middle between two floats, and the addition rounds it to the even one.
        terms = [2.0 * number for number in numbers] + [-low for _ in numbers] + [-high for _ in numbers]
        limit(fsum(terms) == 0, "OverflowError: the mean cannot be rounded exactly")
        return (low + high) / 2
    return low


def _deviation(numbers, pairs):
    """Returns the root of the sum of the squared differences between all items, divided by `pairs`.

    Each number is kept as a float and its error, which is precise to about 100 bits.
    """
    first, total, total_error, squares, squares_error = float(numbers[0]), 0.0, 0.0, 0.0, 0.0
    for number in numbers:
        limit(number == 0 or 1e-50 < abs(number) < 2**53, "OverflowError: a number has too many digits for this")
        offset, error = _added(float(number), 0.0, -first, 0.0)
        total, total_error = _added(total, total_error, offset, error)
        square, error = _multiplied(offset, error, offset, error)
        squares, squares_error = _added(squares, squares_error, square, error)
    squares, squares_error = _multiplied(squares, squares_error, float(len(numbers)), 0.0)
    square, error = _multiplied(total, total_error, total, total_error)
    spread, spread_error = _added(squares, squares_error, -square, -error)
    if not spread:
        return 0.0
    root = math.sqrt(spread / pairs)
    square, error = _multiplied(root, 0.0, root, 0.0)
    square, error = _multiplied(square, error, float(pairs), 0.0)
    rest = _added(spread, spread_error, -square, -error)[0] / (2.0 * root * pairs)
    return root + rest


def _added(a, a_error, b, b_error):
    rounded = a + b
    error = (a - (rounded - (rounded - a))) + (b - (rounded - a)) + a_error + b_error
    return rounded + error, error - (rounded + error - rounded)


def _multiplied(a, a_error, b, b_error):
    return a * b, multiply_add(a, b, -a * b) + a * b_error + a_error * b


def stdev(numbers):
    if len(numbers) < 2:
        raise StatisticsError("stdev requires at least two data points")
    return _deviation(list(numbers), len(numbers) * (len(numbers) - 1))


def pstdev(numbers):
    if len(numbers) < 1:
        raise StatisticsError("pstdev requires at least one data point")
    return _deviation(list(numbers), len(numbers) ** 2)


def median(numbers):
    if len(numbers) < 1:
        raise StatisticsError("no median for empty data")
    ranked, middle = sorted(numbers), len(numbers) // 2
    return ranked[middle] if len(ranked) % 2 else (ranked[middle - 1] + ranked[middle]) / 2


# Dates.


def make_date(year, month, day):
    if min(year, month, day) < -(2**31) or max(year, month, day) >= 2**31:
        raise OverflowError("a field of the date is too large")
    made = from_ymd(year, month, day)
    if made is None:
        raise ValueError("the date does not exist, or is out of range")
    return present(made)


def make_time(year, month, day, hour, minute, second, microsecond):
    if min(hour, minute, second, microsecond) < -(2**31) or max(hour, minute, second, microsecond) >= 2**31:
        raise OverflowError("a field is too large")
    days = make_date(year, month, day).toordinal() - 719_163
    if not (0 <= hour < 24 and 0 <= minute < 60 and 0 <= second < 60 and 0 <= microsecond < 1_000_000):
        raise ValueError("the time of day is out of range")
    return from_micros((((days * 24 + hour) * 60 + minute) * 60 + second) * 1_000_000 + microsecond)


def isleap(year):
    return year % 4 == 0 and (year % 100 != 0 or year % 400 == 0)


def monthrange(year, month):
    if not 1 <= month <= 12:
        raise IllegalMonthError("bad month number")
    days = 28 + isleap(year) if month == 2 else 30 + (month + month // 8) % 2
    return make_date(2000 + year % 400, month, 1).weekday(), days


def parse_date(text):
    limit(size(text) == len(text) and "W" not in text and size(text) != 8, "ValueError: a date must be YYYY-MM-DD")
    digits = cut(text, 0, 4) + cut(text, 5, 7) + cut(text, 8, 10) if size(text) == 10 else ""
    limit(not (size(text) == 10 and digits[:5].isdigit() and text[4] != "-"), "ValueError: a date must be YYYY-MM-DD")
    if not digits.isdigit() or text[4] != "-" or text[7] != "-":
        raise ValueError("Invalid isoformat string")
    number = _digits(digits)[0]
    return make_date(number // 10_000, number // 100 % 100, number % 100)


def date_text(when):
    return f"{when.year:04}-{when.month:02}-{when.day:02}"


def time_text(when, separator="T"):
    fraction = f".{when.microsecond:06}" if when.microsecond else ""
    return f"{date_text(when)}{separator}{when.hour:02}:{when.minute:02}:{when.second:02}{fraction}+00:00"
