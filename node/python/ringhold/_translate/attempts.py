"""`try` and `raise`. A check inside a `try` jumps to the matching clause, and keeps the earlier writes."""

from __future__ import annotations

import ast
import contextlib
from typing import TYPE_CHECKING

from .._schema.source import Unsupported
from .code import Catcher

if TYPE_CHECKING:
    from .statements import Body


def attempt(s: Body, node: ast.Try) -> None:
    """Each clause follows a Rust loop that runs once, and that the checks leave."""
    if node.finalbody:
        raise Unsupported("`finally` is not supported: write its statements after the `try`")
    done, around = s.target(), s.catchers
    catchers = [Catcher(_classes(s, each), s.target(), s.counter()) for each in node.handlers]
    blocks = [contextlib.ExitStack() for _ in catchers]
    with s.block(f"{done.label}: loop"):
        for block, catcher in reversed(list(zip(blocks, catchers, strict=True))):
            block.enter_context(s.block(f"{catcher.target.label}: loop"))
        s.catchers = [*catchers, *around]
        s.statements(node.body)
        s.catchers = around
        s.statements(node.orelse)
        s.leave(done)
        entry = s.flow
        for block, catcher, handler in zip(blocks, catchers, node.handlers, strict=True):
            block.close()
            s.arrive(catcher.target.flows)
            if not s.is_reachable:
                # Nothing raises its exception, unless a statement with an error would have.
                s.flow = entry
                s.emit("unreachable!();")
                s.skip(handler.body)
                continue
            s.handling.append((handler.name, catcher))
            s.statements(handler.body)
            s.handling.pop()
            s.leave(done)
    s.arrive(done.flows)


def _classes(s: Body, handler: ast.ExceptHandler) -> tuple[type, ...]:
    if handler.type is None:
        return (BaseException,)
    with s.at(handler):
        return tuple(_class(s, each) for each in getattr(handler.type, "elts", [handler.type]))


def _class(s: Body, node: ast.expr) -> type:
    if not isinstance(found := s.static(node), type) or not issubclass(found, BaseException):
        raise Unsupported(f"`{ast.unparse(node)}` is no class of exceptions: name one")
    return found


def throw(s: Body, raised: ast.expr | None) -> None:
    again = [catcher for name, catcher in s.handling if raised is None or name == getattr(raised, "id", "")]
    if again:
        for number, (cls, cause) in enumerate(again[-1].caught):
            with s.block(f"if {again[-1].number} == {number}"):
                s.throw(cls, cause)
        s.emit("unreachable!();")
        return
    call = raised if isinstance(raised, ast.Call) else ast.Call(raised or ast.Name("RuntimeError"), [], [])
    cls = _class(s, call.func) if s.catchers else Exception
    _throw(s, cls, ast.unparse(call.func), call.args)


def check(s: Body, test: ast.expr, message: list[ast.expr]) -> None:
    """Translates `assert`."""
    condition = s.condition(test)
    if not s.catcher(AssertionError):
        s.check(condition.code, cause_of("AssertionError", message))
        return
    with s.block(f"if !{condition.atom}"), s.maybe():
        _throw(s, AssertionError, "AssertionError", message)


def _throw(s: Body, cls: type, name: str, arguments: list[ast.expr]) -> None:
    if s.catchers:
        # The handler may go on, so the effects and the exceptions of the arguments count.
        s.operands([each for each in shown_values(arguments) if not isinstance(each, ast.Name | ast.Attribute)])
    s.throw(cls, cause_of(name, arguments))


def shown_values(arguments: list[ast.expr]) -> list[ast.expr]:
    """Replaces each f-string by the expressions in its fields."""
    parts = [part for each in arguments for part in (each.values if isinstance(each, ast.JoinedStr) else [each])]
    return [part.value if isinstance(part, ast.FormattedValue) else part for part in parts]


def cause_of(name: str, arguments: list[ast.expr]) -> str:
    """Describes an exception. A fault carries no values, so an f-string is shown as it is written."""
    match arguments:
        case [ast.Constant(value=str(text))]:
            return f"{name}: {text}"
        case [ast.JoinedStr(values=parts)]:
            return f"{name}: {''.join(map(_written, parts))}"
    return name


def _written(part: ast.expr) -> str:
    return f"{{{ast.unparse(part.value)}}}" if isinstance(part, ast.FormattedValue) else str(getattr(part, "value", ""))
