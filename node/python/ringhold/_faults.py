"""Gives an exception in `ringhold.testing` the code, the cause and the line that a node would report."""

from __future__ import annotations

import difflib
import re
import traceback
from collections.abc import Sequence

from ._translate import Site
from .errors import Fault

_CAUSE_BYTES_MAX = 200
_OTHER_CODE = "fault_exception"


def fault_of(text: str, error: Exception, sites: Sequence[Site]) -> Fault:
    fault = Fault(text)
    described = f"{type(error).__name__}: {error}"
    # A node's cause is a fixed text, without the number.
    if overflow := re.fullmatch(r"OverflowError: -?\d+ does not fit into (`\w+`)", described):
        described = f"OverflowError: the number does not fit into {overflow[1].replace('`int`', '64 bits')}"
    found = _likeliest(error, described, sites)
    fault.code = found[0].code if found else _OTHER_CODE
    cause = found[0].cause if found else described
    fault.cause = cause.encode(errors="replace")[:_CAUSE_BYTES_MAX].decode(errors="ignore")
    if len({site.location for site in found}) == 1:
        fault.source_line = found[0].location.line
    return fault


def _likeliest(error: Exception, described: str, sites: Sequence[Site]) -> list[Site]:
    """Returns the checks of the translation that correspond to an exception."""
    for frame in reversed(traceback.extract_tb(error.__traceback__)):
        near = [site for site in sites if (site.location.file, site.function) == (frame.filename, frame.name)]
        lines = range(frame.lineno or 0, (frame.end_lineno or frame.lineno or 0) + 1)
        # Match by line first: a generator runs in a separate frame, and a call can span several lines.
        if here := [site for site in sites if site.location.file == frame.filename and site.location.line in lines]:
            return [max(here, key=lambda site: _likeness(site, error, described))]
        if near:
            return [max(near, key=lambda site: _likeness(site, error, described))]
    # The handler has ended with a value that does not fit its type.
    return [site for site in sites if site.cause == described]


def _likeness(site: Site, error: Exception, described: str) -> tuple[bool, bool, bool, float]:
    raised = site.cause.partition(":")[0].rpartition(".")[2]
    classes = [cls.__name__ for cls in type(error).__mro__]
    if isinstance(error, AttributeError):
        # To a node, a missing attribute means that a value has another type, such as `None`.
        classes.append("TypeError")
    has_names = all(name in described for name in re.findall("`(.*?)`", site.cause))
    return (
        raised == classes[0],
        raised in classes,
        has_names,
        difflib.SequenceMatcher(None, site.cause, described).ratio(),
    )
