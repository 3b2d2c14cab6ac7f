"""The methods of `self` that the runtime provides: sends, timers, logs and random numbers."""

from __future__ import annotations

import ast
from collections.abc import Callable
from functools import partial
from typing import Any

from .._schema import types as t
from .._schema.classes import TEXT_KEYS, is_actor_class
from .._schema.source import Unsupported
from . import times
from .arguments import arguments, bind
from .code import NOTHING, Value, Write
from .scope import Scope
from .values import by_case, convert, integer, literal, number, quoted

_LOGGED_MAX = 3
_READ = {
    "now": Value("ctx.time()", t.TIME),
    "now_us": Value("ctx.now_us() as i64", t.INT),
}
_DRAWN = {"random": "random_uniform", "random_normal": "random_normal"}


def attribute(s: Scope, name: str) -> Value | None:
    return Value("ctx.key()", s.module.actor.key) if name == "key" else _READ.get(name)


def method(s: Scope, name: str, call: ast.Call) -> Value | None:
    if name in ("tell", "after"):
        form = "tell(Class, key)" if name == "tell" else "after(delay)"
        raise Unsupported(f"this sends nothing: add the message, as in `self.{form}.method(…)`")
    if name == "log":
        return _log(s, bind(lambda text, /: None, call)["text"])
    if name == "stop" or name in _DRAWN:
        bind(lambda: None, call)
        if name in _DRAWN:
            return s.let(f"ctx.{_DRAWN[name]}()", t.FLOAT)
        s.emit("ctx.stop();")
        return NOTHING
    if name in ("ask", "state"):
        raise Unsupported("a handler cannot wait: write `self.tell(Other, key).method(…)`, and let it tell you back")
    return None


def timer_method(s: Scope, timer: Value, name: str, call: ast.Call) -> Value:
    bind(lambda: None, call)
    if name == "is_set":
        return s.let(f"{timer.code}.is_set()", t.BOOL)
    if name != "cancel":
        raise Unsupported(f"a timer has no method `{name}`: it has `cancel()` and `is_set()`")
    s.emit(f"{timer.code}.cancel();")
    return NOTHING


def _log(s: Scope, node: ast.expr) -> Value:
    text = ""
    nodes: list[ast.expr] = []
    for part in node.values if isinstance(node, ast.JoinedStr) else [node]:
        match part:
            case ast.Constant(value=str(words)) if not {"{", "}"} & set(words):
                text += words
            case ast.FormattedValue(value=inner, format_spec=None) if len(nodes) < _LOGGED_MAX:
                text += "{}"
                nodes.append(inner)
            case _:
                raise Unsupported(
                    'cannot log this: write an f-string with up to three plain numbers, as in f"sold {n}"'
                )
    given = s.operands(nodes)
    if not all(any(member.python in (int, float, bool) for member in each.type.members) for each in given):
        raise Unsupported("only numbers can be logged: remove the other values")
    values = [each if each.type in (t.BOOL, t.U64) else number(s, each) for each in given]
    s.emit(f"ctx.log({', '.join([quoted(text), *(s.hold(each).code for each in values)])});")
    return NOTHING


def send(s: Scope, address: ast.Call, how: str, name: str, call: ast.Call) -> Value:
    """Translates `self.tell(…).name(…)` or `self.after(…).name(…)`."""
    forms: dict[str, Callable[..., Any]] = {
        "tell": lambda to, key, /, *, after=None: None,
        "after": lambda delay, timer=None: None,
    }
    nodes, receiver = bind(forms[how], address), s.module
    if how == "tell":
        if not is_actor_class(cls := s.static(nodes.pop("to"))):
            raise Unsupported("cannot find the receiver's class: write `self.tell(Class, key).method(…)`")
        receiver = s.module.send_to(cls)
    if name not in receiver.actor.messages:
        known = ", ".join(f"`{each}`" for each in receiver.actor.messages)
        raise Unsupported(f"`{receiver.cls.__name__}` has no message `{name}`: its public methods are {known}")
    message, timer = receiver.actor.messages[name], _timer(s, nodes.pop("timer")) if "timer" in nodes else None
    values = s.operands(list(nodes.values()))
    fields = s.then(values, partial(arguments, s, message.signature, call))
    given = dict(zip(nodes, values, strict=True))

    prefix = "" if receiver is s.module else f"{receiver.name}::"
    if "key" in given and given["key"].type.python is str and receiver.actor.key == t.U64:
        raise Unsupported(f"the keys of `{receiver.cls.__name__}` are integers. {TEXT_KEYS}")
    key = convert(s, given.get("key", Value("ctx.key()", receiver.actor.key)), receiver.actor.key)
    to = f"{prefix}id({(key := s.typed(key)).code})"
    if "key" in given and isinstance(key.type, t.Text):
        s.check(f"!{key.code}.is_empty()", "ValueError: a key cannot be empty")
    variant, shape = message.variant, message.signature.parameters
    codes = [s.typed(value).code for value in fields]
    if timer:
        variant, shape = s.module.timed_message(message, timer)
        s.emit(f"state.{t.identifier(timer)} = ctx.timer();")
        s.writes.append(Write(f"self.{timer}", True))
        codes.append(f"state.{t.identifier(timer)}")
    sent = literal(f"{prefix}Message::{variant}", shape, codes)
    delay = given.get("delay") or given.get("after") or NOTHING
    return by_case(s, delay, partial(_emit_send, s, f"{to}, {sent}"), t.NONE)


def _emit_send(s: Scope, arguments: str, delay: Value) -> Value:
    if delay.type == t.NONE:
        s.emit(f"ctx.send({arguments});")
        return NOTHING
    if delay.type != t.DELTA and not isinstance(delay.type, t.Int):
        raise Unsupported(f"a delay cannot be `{delay.type}`: write a `timedelta`, as in `timedelta(seconds=1.5)`")
    micros = times.micros(delay) if delay.type == t.DELTA else integer(s, delay)
    s.emit(f"ctx.send_after({micros.atom}.max(0) as u64, {arguments});")
    return NOTHING


def _timer(s: Scope, node: ast.expr) -> str:
    if isinstance(node, ast.Attribute) and s.is_self(node.value) and (node.attr, t.TIMER) in s.module.actor.state:
        return node.attr
    raise Unsupported("the timer must be an attribute: declare `closing: Timer`, and pass `self.closing`")
