"""Finds the functions that a member may call in a client. Such code is not translated, so only its names are known."""

from __future__ import annotations

import functools
import inspect
import sysconfig
from collections.abc import Iterator
from types import CodeType, FunctionType

from ._schema import hints
from ._schema import types as t
from ._schema.classes import ActorClass, own_members, visible_names

_INSTALLED = sysconfig.get_path("purelib")


def stored_classes(cls: type, actor: ActorClass) -> list[type]:
    """Returns the class, and the records and enums in its state."""
    parts = (part for _, of in actor.state for part in of.walk())
    return [cls, *dict.fromkeys(part.cls for part in parts if isinstance(part, t.Named))]


def function_of(member: object) -> FunctionType | None:
    """Returns the user's function behind a method or a property."""
    if isinstance(member, property):
        member = member.fget
    elif isinstance(member, functools.cached_property):
        member = member.func
    elif isinstance(member, staticmethod | classmethod):
        member = member.__func__
    return member if hints.is_own_function(member) else None


def codes_of(code: CodeType) -> Iterator[CodeType]:
    """Yields the code of a function, and of its generators and lambdas."""
    yield code
    for each in code.co_consts:
        if isinstance(each, CodeType):
            yield from codes_of(each)


def names_of(function: FunctionType) -> list[str]:
    return [name for code in codes_of(function.__code__) for name in (*code.co_names, *code.co_freevars)]


def reached(first: FunctionType, classes: list[type]) -> list[FunctionType]:
    """Returns a function and its possible callees. A name may mean the member of any of the classes."""
    members = [own_members(cls) for cls in classes]
    found = [first]
    for function in found:
        names, visible = names_of(function), visible_names(function)
        owners = [vars(it) for it in map(visible.get, names) if inspect.ismodule(it) or inspect.isclass(it)]
        for scope in (visible, *members, *owners):
            for callee in map(function_of, map(scope.get, names)):
                if callee and callee not in found and _package(callee) in ("", _package(first)):
                    found.append(callee)
    return found


def _package(function: FunctionType) -> str:
    """Returns the name of the installed package that contains a function, if there is one."""
    is_installed = function.__code__.co_filename.startswith(_INSTALLED)
    return str(function.__module__).partition(".")[0] if is_installed else ""
