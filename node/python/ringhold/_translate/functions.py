"""Translates a whole function: a message, or a helper that is not inlined."""

from __future__ import annotations

import ast
from dataclasses import dataclass
from typing import TYPE_CHECKING

from .._schema import types as t
from .._schema.classes import Signature
from .._schema.source import Unsupported
from . import decimals, effects
from .code import NOTHING, Line, loaded
from .helpers import Helper
from .inference import widened
from .places import Fact, Is, Kind, Place, Root, Write
from .statements import Body
from .values import filler

if TYPE_CHECKING:
    from .program import Module


@dataclass(frozen=True)
class Function:
    name: str
    signature: Signature
    lines: list[Line]
    writes: list[Write]
    """Its changes to the state."""
    reads: list[str]
    helpers: set[Helper]
    is_self_contained: bool
    """Whether it keeps, changes and returns no object of its caller. Otherwise its calls are inlined."""
    defers: bool
    """Whether it may reply later. It then sends its own replies, and has no result."""


def translate(module: Module, name: str, signature: Signature, is_method: bool, receiver: t.Type | None) -> Function:
    body = Body(module, signature)
    tree = body.frame.tree
    first = next((each.arg for each in (*tree.args.posonlyargs, *tree.args.args)), "")
    body.frame.self_name = first if is_method else None
    with body.at(tree):
        start = body.location
        deferrals = effects.deferrals(module, signature.function) if is_method else set()
        body.defers = bool(deferrals)
        if "asker" in deferrals:
            body.taken_asker = body.let("None", t.Option(t.Asker(signature.result)), mutable=True)
        parameters = ["state: &mut State", "ctx: &mut Context"] if is_method else []
        for each in [*([(first, receiver)] if receiver else []), *signature.parameters]:
            parameters.append(_parameter(body, *each))
        body.statements(tree.body)
        decimals.check_divisions(body)
        if body.is_reachable and (t.NONE in signature.result.members or module.infers_result(signature.function)):
            body.give_back(NOTHING)
        elif body.is_reachable:
            if not any(isinstance(node, ast.Return) for node in ast.walk(tree)):
                raise Unsupported(f"`{tree.name}` returns nothing: add a `return`, or annotate it with `-> None`")
            body.fail(f"TypeError: the function ended without returning `{signature.result}`")
        declarations = [_declaration(body, each) for each in body.declarations]
    result = "" if signature.result == t.NONE or body.defers else f" -> {signature.result.rust}"
    head = [f"fn {name}({', '.join(parameters)}){result} {{", *declarations]
    lines = [*(Line(text, start) for text in head), *body.lines, Line("}", start, continues=True)]
    writes = [write for write in dict.fromkeys(body.writes) if body.is_attribute(write.path[0])]
    reads = [code for code in dict.fromkeys(body.reads) if body.is_attribute(code)]
    return Function(name, signature, lines, writes, reads, body.helpers, body.is_self_contained, body.defers)


def _parameter(body: Body, name: str, of: t.Type) -> str:
    """Declares a parameter, and returns it as Rust. A container is borrowed, and is copied only if it is changed."""
    code, key = body.name(name), (body.frame.key, name, None)
    root = Root(f"`{name}`", code, of, Kind.VARIABLE, key)
    if of.is_container:
        root = Root(f"`{name}`", f"(*{code})", of, Kind.BORROWED)
    is_changed = (body.frame.key, "changes", root.code) in body.module.learned
    if is_changed or widened(of) != of or key in body.module.learned:
        body.is_self_contained &= not is_changed
        body.put(body.declare(name, widened(of), is_inferred=True), loaded(Place(root)))
    else:
        body.frame.variables[name] = body.roots[root.code] = root
        body.mark_assigned(root)
        body.add(*[Fact(Is.OWNER, root.code)] * body.is_object(of))
    return f"{code}: &{of.rust}" if of.is_container else f"mut {code}: {of.rust}"


def _declaration(body: Body, declared: str | Root) -> str:
    if isinstance(declared, str):
        return declared
    # Rust cannot know that a link to a variable implies that the variable has a value.
    value = f" = {filler(body, declared.type).code}" if declared.is_target else ""
    return f"let mut {declared.code}: {declared.type.rust}{value};"
