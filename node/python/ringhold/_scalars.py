"""Converts the single values that are not plain numbers. The native module calls these functions."""

import datetime as dt
import decimal
import sys
from typing import Any

_EPOCH = dt.datetime(1970, 1, 1, tzinfo=dt.UTC)
_DAYS = range(1 - _EPOCH.toordinal(), dt.date.max.toordinal() + 1 - _EPOCH.toordinal())
_I64 = range(-(2**63), 2**63)
_MISSING = "only an `Option` can be missing"

# NumPy's units that have a fixed length.
_UNIT_NS = {"ns": 1, "us": 10**3, "ms": 10**6, "s": 10**9, "m": 60 * 10**9, "h": 3600 * 10**9}
_UNIT_NS |= {"D": 24 * _UNIT_NS["h"], "W": 7 * 24 * _UNIT_NS["h"]}


def whole_number(value: Any) -> int | None:
    """Returns the integer that a float or a decimal stands for, unless it has a fraction or may have been rounded."""
    numpy = sys.modules.get("numpy")
    if isinstance(value, float):
        is_exact = abs(value) < 2**53
    elif numpy and isinstance(value, numpy.floating):
        is_exact = abs(float(value)) < 2 ** (int(numpy.finfo(value.dtype).nmant) + 1)
    else:
        is_exact = isinstance(value, decimal.Decimal) and value.is_finite() and value.copy_abs() < 2**64
    return int(value) if is_exact and int(value) == value else None


def is_missing(value: Any) -> bool:
    """Returns whether this is NaN, `NaT`, `pandas.NA` or a masked value."""
    numpy, pandas = sys.modules.get("numpy"), sys.modules.get("pandas")
    if isinstance(value, float) or (numpy and isinstance(value, numpy.floating | numpy.datetime64 | numpy.timedelta64)):
        return bool(value != value)
    return bool((pandas and (value is pandas.NA or value is pandas.NaT)) or (numpy and value is numpy.ma.masked))


def is_numpy_time(value: Any) -> bool:
    return _numpy_kind(value) in ("m", "M")


def timestamp(micros: int) -> dt.datetime | None:
    """Returns `None` outside the years 1 to 9999."""
    try:
        return _EPOCH + duration(micros)
    except OverflowError:
        return None


def date(days: int) -> dt.date | None:
    """Returns `None` outside the years 1 to 9999."""
    return dt.date.fromordinal(_EPOCH.toordinal() + days) if days in _DAYS else None


def duration(micros: int) -> dt.timedelta:
    return dt.timedelta(microseconds=micros)


def timestamp_micros(value: Any) -> int | str:
    """Returns the microseconds since 1970, or a suggestion if the value is no point in time."""
    if is_missing(value):
        return _MISSING
    if isinstance(value, dt.datetime):
        if value.utcoffset() is None:
            return "it has no time zone: use replace(tzinfo=datetime.UTC), or astimezone() for local time"
        return _micros(value - _EPOCH)
    if isinstance(value, dt.date):
        return _micros(value - _EPOCH.date())
    if _numpy_kind(value) == "M":
        # A year or a month stands for its first day.
        return _numpy_micros(value.astype("M8[D]") if value.dtype.str.endswith(("Y]", "M]")) else value)
    return "use a datetime with a time zone"


def date_days(value: Any) -> int | str:
    """Returns the days since 1970, or a suggestion if the value is no date."""
    if isinstance(value, dt.datetime) and not is_missing(value):
        return "pass its `.date()`"
    if not (is_missing(value) or isinstance(value, dt.date) or _numpy_kind(value) == "M"):
        return "use a date"
    if isinstance(micros := timestamp_micros(value), str):
        return micros
    days, rest = divmod(micros, _UNIT_NS["D"] // 1000)
    return "a date has no time of day" if rest else days if days in _DAYS else "a date is in the years 1 to 9999"


def duration_micros(value: Any) -> int | str:
    """Returns the microseconds, or a suggestion if the value is no duration."""
    if is_missing(value):
        return _MISSING
    if isinstance(value, dt.timedelta):
        return _micros(value)
    return _numpy_micros(value) if _numpy_kind(value) == "m" else "use a timedelta"


def _numpy_kind(value: Any) -> str | None:
    """Returns the letter of the dtype, for a NumPy scalar or an array without dimensions."""
    numpy = sys.modules.get("numpy")
    return value.dtype.kind if numpy and isinstance(value, numpy.generic | numpy.ndarray) and not value.ndim else None


def _micros(length: dt.timedelta) -> int | str:
    return _checked((length.days * 86_400 + length.seconds) * 1_000_000 + length.microseconds)


def _numpy_micros(value: Any) -> int | str:
    unit, count = sys.modules["numpy"].datetime_data(value.dtype)
    if unit not in _UNIT_NS:
        return "use a unit from nanoseconds to weeks"
    ticks = int(value.astype("i8"))
    return _MISSING if ticks == _I64.start else _checked(ticks * count * _UNIT_NS[unit] // 1000)


def _checked(micros: int) -> int | str:
    return micros if micros in _I64 else "it is beyond 292,000 years"
