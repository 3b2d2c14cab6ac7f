"""Finds the syntax tree from which a function was compiled.

A file may have been edited since it was imported, and IPython's autoreload gives functions wrong line numbers. So the
file is compiled again, and a definition counts only if it gives the function's bytecode.
"""

from __future__ import annotations

import ast
import collections
import contextlib
import functools
import inspect
import linecache
import os
import sys
import textwrap
import time
import tokenize
import warnings
import weakref
from collections.abc import Hashable, Iterator
from importlib.machinery import SourceFileLoader
from types import CodeType, FunctionType

from .source import Unsupported

_IMPORTED_AT = time.time()
_LAMBDA = "<lambda>"
# Autoreload compiles a function alone, or as the first member of a class.
_RELOADED_LINE_MAX = 2

# A deployed function keeps its source when its file is edited.
_trees: weakref.WeakKeyDictionary[FunctionType, tuple[CodeType, ast.FunctionDef]] = weakref.WeakKeyDictionary()


def tree_of(function: FunctionType) -> ast.FunctionDef:
    # IPython's autoreload replaces the code of a function.
    if function not in _trees or _trees[function][0] is not function.__code__:
        _trees[function] = function.__code__, _find(function)
    return _trees[function][1]


def reloaded_annotations(function: FunctionType) -> dict[str, str]:
    """Returns the annotations in the source if autoreload has replaced the code, because it keeps the former ones."""
    if "IPython.extensions.autoreload" not in sys.modules or function.__code__.co_firstlineno > _RELOADED_LINE_MAX:
        return {}
    try:
        tree = tree_of(function)
    except Unsupported:
        return {}
    parameters = (*tree.args.posonlyargs, *tree.args.args, *tree.args.kwonlyargs)
    found = {each.arg: ast.unparse(each.annotation) for each in parameters if each.annotation}
    return found | {"return": ast.unparse(tree.returns) if tree.returns else "None"}


def _find(function: FunctionType) -> ast.FunctionDef:
    code = function.__code__
    if code.co_flags & (inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR | inspect.CO_GENERATOR):
        raise Unsupported("a handler cannot wait or yield: write a plain `def`, and continue in another message")
    linecache.checkcache(code.co_filename)
    if not (text := "".join(linecache.getlines(code.co_filename, function.__globals__))):
        raise Unsupported(f"cannot read the source of `{code.co_name}`: define it in a file or a notebook")
    named = _definitions(text).get(code.co_name) or _definitions(_block(text, code)).get(code.co_name, [])
    in_place = [each for each in named if each[1].co_firstlineno == code.co_firstlineno]
    # Several classes may have the same method.
    moved = sorted(named, key=lambda each: each[1].co_qualname != function.__qualname__)
    wanted = _meaning(code)
    for tree, compiled in [*in_place, *moved]:
        if _meaning(compiled) == wanted or wanted in map(_meaning, _compiled_alone(tree)):
            return tree
    if in_place and _is_unchanged(function):
        return in_place[0][0]
    if code.co_name == _LAMBDA:
        raise Unsupported("cannot find the source of this lambda: write a function with `def`")
    raise Unsupported(
        f"the file has changed since `{code.co_name}` was defined: "
        "call `importlib.reload` on its module and use the new class, or restart Python"
    )


def _block(text: str, code: CodeType) -> str:
    """Returns one definition at its line, for a file that is not Python as a whole, such as a page of a manual."""
    with contextlib.suppress(IndexError, SyntaxError, tokenize.TokenError):
        lines = inspect.getblock(text.splitlines(keepends=True)[code.co_firstlineno - 1 :])
        # The `if` makes an indented function valid without changing its strings.
        head = ["if True:\n"] if lines[0][0].isspace() else []
        return "".join(["\n" * (code.co_firstlineno - 1 - len(head)), *head, *lines])
    return ""


@functools.lru_cache(maxsize=8)
def _definitions(text: str) -> dict[str, list[tuple[ast.FunctionDef, CodeType]]]:
    """Returns the functions of a file or of a notebook's cell, by name."""
    found: dict[str, list[tuple[ast.FunctionDef, CodeType]]] = {}
    with contextlib.suppress(SyntaxError, ValueError), warnings.catch_warnings(action="ignore"):
        module = ast.parse(text)
        codes = {(code.co_name, code.co_firstlineno): code for code in _compile(module)}
        for node in ast.walk(module):
            if isinstance(node, ast.FunctionDef):
                first_line = node.decorator_list[0].lineno if node.decorator_list else node.lineno
                if code := codes.get((node.name, first_line)):
                    found.setdefault(node.name, []).append((node, code))
        lambdas = [node for node in ast.walk(module) if isinstance(node, ast.Lambda)]
        # Code objects do not tell apart the lambdas of one line.
        counts = collections.Counter(node.lineno for node in lambdas)
        for node in lambdas:
            if counts[node.lineno] == 1 and (code := codes.get((_LAMBDA, node.lineno))):
                found.setdefault(_LAMBDA, []).append((_as_function(node), code))
    return found


def _as_function(node: ast.Lambda) -> ast.FunctionDef:
    function = ast.parse("def it(): pass").body[0]
    assert isinstance(function, ast.FunctionDef)
    function.name, function.args, function.body = _LAMBDA, node.args, [ast.copy_location(ast.Return(node.body), node)]
    return ast.copy_location(function, node)


def _compile(module: ast.Module) -> Iterator[CodeType]:
    """Yields the code of a module, and all that is defined in it. Outer definitions come first."""
    waiting = [compile(module, "<check>", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT, dont_inherit=True)]
    while waiting:
        yield (code := waiting.pop())
        waiting += [each for each in code.co_consts if isinstance(each, CodeType)]


def _compiled_alone(tree: ast.FunctionDef) -> Iterator[CodeType]:
    """Compiles a function as autoreload does. Its bytecode depends on the line breaks and on the file's imports."""
    text = ast.unparse(tree)
    for each in (text, "class Owner:\n" + textwrap.indent(text, "    ")):
        with contextlib.suppress(SyntaxError):
            yield next(code for code in _compile(ast.parse(each)) if code.co_name == tree.name)


def _meaning(code: object) -> Hashable:
    """Returns all of a code object or a constant but its line numbers. Unlike `==`, it tells 1 from 1.0."""
    if isinstance(code, CodeType):
        names = code.co_names, code.co_varnames, code.co_freevars, code.co_cellvars
        counts = code.co_argcount, code.co_posonlyargcount, code.co_kwonlyargcount
        return code.co_code, code.co_exceptiontable, names, counts, tuple(map(_meaning, code.co_consts))
    return frozenset(map(repr, code)) if isinstance(code, frozenset) else repr(code)


def _is_unchanged(function: FunctionType) -> bool:
    """Returns whether the source can be trusted although its bytecode differs, as when pytest rewrites assertions."""
    file = function.__code__.co_filename
    if linecache.cache.get(file, ())[1:2] == (None,):
        # The text has no time of modification: it is a notebook's cell, which gets a new name when it is edited.
        return True
    try:
        is_old = os.path.getmtime(file) < _IMPORTED_AT
    except OSError:
        return False
    return is_old and type(function.__globals__.get("__loader__")) is not SourceFileLoader
