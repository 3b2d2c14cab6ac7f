"""Reports errors at the lines of functions and classes."""

from __future__ import annotations

import ast
import contextlib
import inspect
import linecache
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from types import FunctionType

from ..errors import SourceError

_PROBLEMS_MAX = 50
_LIMIT_CODE = "source_limit"


class Unsupported(Exception):
    """An error in the user's code. The innermost `blamed` gives it a file and a line."""

    code = SourceError.code

    def at(self, location: Location | None) -> SourceError:
        error = location.error(str(self)) if location else SourceError(str(self))
        error.code = self.code
        return error


class TooLarge(Unsupported):
    """A limit is exceeded. Unlike other errors, this ends the translation."""

    code = _LIMIT_CODE


class Consequence(Exception):
    """An error that follows from one that is already known."""


class Problems:
    """Collects the errors of one run, so that a user sees all of them at once."""

    def __init__(self) -> None:
        self.errors: dict[str, SourceError] = {}

    @contextlib.contextmanager
    def noting(self) -> Iterator[None]:
        """Ends a block at its first error, and continues after it."""
        try:
            yield
        except (SourceError, Unsupported) as error:
            self.add(error if isinstance(error, SourceError) else error.at(None))
        except Consequence:
            pass

    def add(self, error: SourceError) -> None:
        if error.code == _LIMIT_CODE:
            raise error from None
        for each in error.problems:
            self.errors.setdefault(str(each), each.with_traceback(None))

    def check(self) -> None:
        """Raises one error that lists the problems."""
        errors = sorted(self.errors.values(), key=lambda each: (each.file or "", each.line or 0))
        if len(errors) == 1:
            raise errors[0] from None
        if errors:
            shown = errors[:_PROBLEMS_MAX]
            count = f"{len(errors)} problems" + (f", of which {len(shown)} are shown" if shown != errors else "")
            whole = SourceError("\n".join([*map(str, shown), count]), errors[0].file, errors[0].line)
            whole.problems = shown
            raise whole from None


@dataclass(frozen=True)
class Location:
    file: str
    line: int

    @property
    def text(self) -> str:
        return linecache.getline(self.file, self.line).strip()

    def error(self, message: str) -> SourceError:
        shown = f"\n    {self.text}" if self.text else ""
        return SourceError(f"{self.file}:{self.line}: {message}{shown}", self.file, self.line)


@contextlib.contextmanager
def blamed(location: Location | None) -> Iterator[None]:
    """Locates the errors of a block. Without a location, an enclosing block does so."""
    try:
        yield
    except (SourceError, Consequence):
        raise
    except Exception as error:
        if location is None:
            raise
        raise _refusal(error).at(location) from None


def _refusal(error: Exception) -> Unsupported:
    """Describes any exception in the translator as an error in the code that caused it."""
    if isinstance(error, Unsupported):
        return error
    if isinstance(error, RecursionError):
        return TooLarge("an expression, a value or a chain of calls is nested too deeply: split it")
    if isinstance(error, MemoryError):
        return TooLarge("cannot translate this: it needs too much memory. Use smaller values")
    return Unsupported(f"cannot translate this: unexpected {type(error).__name__}: {error}. Write it in another way")


def location_of(function: FunctionType) -> Location:
    return Location(function.__code__.co_filename, function.__code__.co_firstlineno)


def find_member(cls: type, name: str | None = None) -> Location | None:
    """Returns the line that defines an attribute, or else the class. A notebook's class needs a method for this."""
    owner = next((base for base in cls.__mro__ if name in [*vars(base), *inspect.get_annotations(base)]), cls)
    methods = [location_of(each) for each in vars(owner).values() if inspect.isfunction(each)]
    module_file = getattr(sys.modules.get(owner.__module__), "__file__", None)
    for near in [*methods, *([Location(module_file, 0)] if module_file else [])]:
        with contextlib.suppress(SyntaxError, ValueError, RecursionError, MemoryError):
            for node in ast.walk(ast.parse("".join(linecache.getlines(near.file)))):
                if isinstance(node, ast.ClassDef) and node.name == owner.__name__:
                    if near.line == 0 or node.lineno <= near.line <= (node.end_lineno or 0):
                        return Location(
                            near.file, next((s.lineno for s in node.body if _defines(s, name)), node.lineno)
                        )
    return None


@contextlib.contextmanager
def blamed_on(cls: type, name: str | None = None) -> Iterator[None]:
    """Like `blamed` for a member of a class. It searches the source only after an error."""
    try:
        yield
    except (SourceError, Consequence):
        raise
    except Exception as error:
        refusal = _refusal(error)
        if location := find_member(cls, name):
            raise refusal.at(location) from None
        raise type(refusal)(f"in `{cls.__name__}{f'.{name}' if name else ''}`: {refusal}") from None


def _defines(statement: ast.stmt, name: str | None) -> bool:
    match statement:
        case ast.AnnAssign(target=ast.Name(id=found)) | ast.Assign(targets=[ast.Name(id=found)]):
            return found == name
        case ast.FunctionDef(name=found) | ast.AsyncFunctionDef(name=found):
            return found == name
    return False
