"""The methods of `self` that the runtime provides: sends, replies, events, timers, logs and random numbers."""

from __future__ import annotations

import ast
from collections.abc import Callable
from functools import partial
from types import FunctionType
from typing import TYPE_CHECKING, Any

from .._schema import hints
from .._schema import types as t
from .._schema.classes import TEXT_KEYS, ActorClass, Message, is_actor_class, own_members
from .._schema.source import Consequence, Unsupported
from .._schema.trees import tree_of
from . import times
from .arguments import arguments, bind
from .attempts import cause_of, shown_values
from .code import NOTHING, Code, Mismatch, Value, operation, postfix, quoted
from .places import Effect, Write
from .scope import Scope
from .values import by_case, convert, integer, literal, number, outgoing, variant

if TYPE_CHECKING:
    from .program import Module

_LOGGED_MAX = 3
_READ = {
    "now": postfix("ctx.time()", t.TIME),
    "now_us": operation("ctx.now_us() as i64", t.INT),
}
ADDRESSES: dict[str, Callable[..., Any]] = {
    "tell": lambda to, key, /, *, after=None: None,
    "after": lambda delay, timer=None: None,
    "forward": lambda to, key, /: None,
}
_DRAWN = {"random": "random_uniform", "random_normal": "random_normal"}


def attribute(s: Scope, name: str) -> Value | None:
    if name == "now":
        s.use_zone(t.TIME)
    return postfix("ctx.key()", s.module.actor.key) if name == "key" else _READ.get(name)


def method(s: Scope, name: str, call: ast.Call) -> Value | None:
    if name in ADDRESSES:
        form = "after(delay)" if name == "after" else f"{name}(Class, key)"
        raise Unsupported(f"this sends nothing: add the message, as in `self.{form}.method(…)`")
    if name == "asker":
        bind(lambda: None, call)
        return _asker(s)
    if name == "emit":
        return by_case(s, s.expr(bind(lambda event, /: None, call)["event"]), partial(_emit_event, s), t.NONE)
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


def deferrals(module: Module, function: FunctionType) -> set[str]:
    """Returns which of `self.asker` and `self.forward` a method uses. With either, it replies instead of returning."""
    actor = function.__code__.co_varnames[:1]
    used: set[str] = set()
    for node in ast.walk(tree_of(function)):
        match node:
            case ast.Attribute(value=ast.Name(id=name), attr="asker" | "forward" as attribute) if (name,) == actor:
                used |= {attribute} - {*own_members(module.cls), *dict(module.actor.state)}
            case ast.Attribute(value=ast.Call(func=ast.Name(id="super")), attr="asker" | "forward" as attribute):
                used.add(attribute)
    return used


def _asker(s: Scope) -> Value:
    if not (taken := s.taken_asker):
        return s.let("ctx.asker()", t.Asker(s.signature.result))
    asker = s.let(f"match {taken.code} {{ Some(inner) => inner, None => ctx.asker() }}", t.Asker(s.signature.result))
    s.emit(f"{taken.code} = Some({asker.code});")
    return asker


def _replies(module: str = "") -> t.Type:
    """Returns the enum `Reply` of this class, or of the one in another module."""
    return t.Simple(object, f"{module}::Reply" if module else "Reply", "")


def reply(c: Code, value: Value, asked: ActorClass, asker: Value | None, message: Message | None = None) -> None:
    """Replies to `message`, or answers an asker of the class `asked`. The asker may be optional."""

    def held(enum: t.Type, member: Value) -> Value:
        label = asked.reply_label(member.type, message)
        return variant(c, enum, convert(c, member, asked.replies[label]), label) if label else variant(c, enum, member)

    def emit(member: Value, to: Value) -> Value:
        if isinstance(to.type, t.Asker):
            c.emit(f"ctx.answer({to.code}, {held(_replies(to.type.module), member).code});")
        else:
            c.emit(f"ctx.reply({held(_replies(), member).code});")
        return NOTHING

    by_case(c, asker or NOTHING, lambda to: by_case(c, value, partial(emit, to=to), t.NONE), t.NONE)


def answer(s: Scope, asker: Value, value: Value) -> Value:
    assert isinstance(asker.type, t.Asker)
    if not s.frame.self_name:
        raise Unsupported("only a method of the actor can answer: move this into a `_method`")
    for member in (each for each in asker.type.reply.members if not s.module.actor.reply_label(each)):
        raise Unsupported(f"no public method returns `{member}`: give the asker the result of the method that defers")
    reply(s, outgoing(s, value, asker.type.reply), s.module.actor, s.typed(asker))
    return NOTHING


def _emit_event(s: Scope, event: Value) -> Value:
    if not hints.is_record(event.type.python) or not isinstance(event.type, t.Record):
        raise Mismatch(f"an event cannot be `{event.type}`: put it into a class with `@ringhold.record`, and emit that")
    s.module.add_event(event.type)
    s.emit(f"ctx.emit({variant(s, _replies(), event).code});")
    return NOTHING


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


def log_record(s: Scope, level: str, call: ast.Call) -> Value:
    """Translates a call of the module `logging`. The node logs the text as it is written, without values."""
    if level not in ("debug", "info", "warning", "error", "critical", "exception") or not call.args:
        raise Unsupported(f"`{level}` of a logger is not supported: write `info`, `warning` or `error`")
    s.operands(shown_values(call.args))
    if level != "debug":
        s.needs_context()
        text = cause_of(level, call.args[:1]).translate({ord("{"): "<", ord("}"): ">"})
        s.emit(f"ctx.log({quoted(text)});")
    return NOTHING


def send(s: Scope, call: ast.Call, how: str) -> Value:
    """Translates `self.tell(…).name(…)`, or the same with `after` or `forward`."""
    assert isinstance(call.func, ast.Attribute) and isinstance(call.func.value, ast.Call)
    nodes, receiver, name = bind(ADDRESSES[how], call.func.value), s.module, call.func.attr
    if how != "after":
        if not is_actor_class(cls := s.static(nodes.pop("to"))):
            raise Unsupported(f"cannot find the receiver's class: write `self.{how}(Class, key).method(…)`")
        receiver = s.module.send_to(cls)
    if name in receiver.actor.invalid:
        raise Consequence
    if name not in receiver.actor.messages:
        known = ", ".join(f"`{each}`" for each in receiver.actor.messages)
        raise Unsupported(f"`{receiver.cls.__name__}` has no message `{name}`: its public methods are {known}")
    message, timer = receiver.actor.messages[name], _timer(s, nodes.pop("timer")) if "timer" in nodes else ""
    is_own = receiver is s.module
    if how != "forward" and call not in s.dropped and not (call in s.returned and message.signature.result == t.NONE):
        raise Unsupported(
            f"a sent message gives no reply, so `{name}` has no result here: let the receiver tell this actor back, "
            "or write `return self.forward(Class, key).method(…)`"
        )
    if not is_own and any(of.has_askers for _, of in message.signature.parameters):
        raise Unsupported("an asker cannot go to another class: write `return self.forward(Class, key).method(…)`")
    if how == "forward":
        _check_forward(s, receiver, message)
    values = s.operands(list(nodes.values()))
    fields = s.then(values, partial(arguments, s, message.signature, call))
    given = dict(zip(nodes, values, strict=True))
    s.use_zone(*(each.type for each in fields))

    prefix = "" if is_own else f"{receiver.name}::"
    if "key" in given and given["key"].type.python is str and receiver.actor.key == t.U64:
        raise Unsupported(f"the keys of `{receiver.cls.__name__}` are integers. {TEXT_KEYS}")
    key = convert(s, given.get("key", postfix("ctx.key()", receiver.actor.key)), receiver.actor.key)
    to = f"{prefix}id({(key := s.typed(key)).code})"
    if "key" in given and isinstance(key.type, t.Text):
        s.check(f"!{key.code}.is_empty()", "ValueError: a key cannot be empty")
    chosen = receiver.variant(message, timer, s.module if how == "forward" and not is_own else None)
    codes = [s.typed(value).code for value in fields]
    if timer:
        s.emit(f"state.{t.identifier(timer)} = ctx.timer();")
        s.wrote(Write((f"state.{t.identifier(timer)}",), Effect.REPLACES))
        codes.append(f"state.{t.identifier(timer)}")
    if chosen.asked:
        codes.append(_asker(s).code)
    sent = f"{to}, {literal(f'{prefix}Message::{chosen.name}', chosen.fields, codes)}"
    if how == "forward" and is_own:
        if s.taken_asker:
            s.check(f"{s.taken_asker.code}.is_none()", "RuntimeError: cannot forward after `self.asker()`")
        s.emit(f"ctx.forward({sent});")
        return NOTHING
    delay = given.get("delay") or given.get("after") or NOTHING
    return by_case(s, delay, partial(_emit_send, s, sent), t.NONE)


def _check_forward(s: Scope, receiver: Module, message: Message) -> None:
    if not set(message.signature.result.members) <= set(s.signature.result.members):
        raise Unsupported(f"`{message.name}` returns `{message.signature.result}`: give this method that result too")
    if receiver is not s.module and deferrals(receiver, message.signature.function):
        raise Unsupported(
            f"`{message.name}` replies later, which only its own class can forward to: let clients ask it"
        )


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
