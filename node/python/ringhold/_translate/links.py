"""Keeps the links of variables true when objects are assigned, moved and released. `objects` explains the terms.

It converts no values, so `Code` and `values` can use it.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from .places import ITEM, SOMEWHERE, Effect, Fact, Is, Kind, Place, Root, Source, Step, Write, is_within

if TYPE_CHECKING:
    from .code import Code, Value

TWICE = "RuntimeError: an object would be stored in two places"


def bind(c: Code, variable: Root, value: Value, code: str, *, is_named: bool = False) -> None:
    """Assigns `code`, which is the value in the variable's type, and links the variable to the value's place."""
    if not c.is_object(variable.type):
        c.emit(f"{variable.code} = {code};")
        c.wrote(Write((variable.code,), Effect.REPLACES))
        return
    is_linked = value.place is not None and value.place.root.kind != Kind.CONSTANT
    targets = c.resolved(value.place) if value.place and is_linked else []
    loose = c.inherited(value.place) if value.place and is_linked else c.sources(value)
    is_own_part = any(each.path[0] == variable.code for each in c.sources(value))
    c.emit(f"{variable.code} = {code};")
    _vacate_root(c, variable, has_heir=not is_own_part)
    targets = [(condition, target) for condition, target in targets if target.root is not variable]
    loose = tuple(each for each in loose if each.path[0] != variable.code and not (is_named and _moves(c, each)))
    link(c, variable, targets, [Fact(Is.LOOSE, variable.code, each) for each in loose])
    if is_own_part or not targets:
        c.add(Fact(Is.OWNER, variable.code))
    c.wrote(Write((variable.code,), Effect.REPLACES))


def _moves(c: Code, source: Source) -> bool:
    """Lets a new value own a variable's whole object, as in `order = Order(lines)`. Returns whether it can."""
    root = c.roots.get(source.path[0])
    if not root or len(source.path) > 1 or not source.is_known or root.kind not in (Kind.VARIABLE, Kind.BORROWED):
        return False
    if c.facts(Is.LINKED, root):
        return False
    give_away(c, source)
    return True


def link(c: Code, variable: Root, targets: list[tuple[str, Place]], facts: Iterable[Fact] = ()) -> None:
    """Replaces all that is known of a variable."""
    c.forget(lambda fact: fact.variable == variable.code)
    c.add(*facts)
    variable.assigned_at = len(c.writes)
    tag = c.tag_of(variable)
    for earlier, (condition, target) in enumerate(targets):
        if target.path not in variable.links:
            steps = tuple(Step(ITEM, c.counter()) if step.name == ITEM else step for step in target.steps)
            variable.links[target.path] = len(variable.links) + 1, Place(target.root, steps)
        number, own = variable.links[target.path]
        target.root.is_target = True
        indexes = "".join(f"{a} = {b}; " for a, b in zip(own.indexes, target.indexes, strict=True))
        test = f"if {condition or 'true'} {{ {indexes}{tag} = {number}; }}"
        c.emit(f"else {test}" if earlier else test, continues=earlier > 0)
        c.add(Fact(Is.LINKED, variable.code, Source(target.path)))
    c.emit(f"else {{ {tag} = 0; }}" if targets else f"{tag} = 0;", continues=bool(targets))


def _unlink(c: Code, fact: Fact, condition: str = "") -> None:
    variable = c.roots[fact.variable]
    is_linked = f"{variable.tag} == {variable.links[fact.source.path][0]}"
    c.emit(f"if {' && '.join(filter(None, [is_linked, condition]))} {{ {variable.tag} = 0; }}")


def _loosen(c: Code, fact: Fact) -> None:
    _unlink(c, fact)
    c.add(Fact(Is.LOOSE, fact.variable, SOMEWHERE))


def _referring(c: Code, what: Is, path: tuple[str, ...]) -> list[Fact]:
    return [fact for fact in c.facts(what) if is_within(fact.source.path, path) and fact.source.is_known]


def disturb(c: Code, path: tuple[str, ...], spared: Root | None = None) -> None:
    """Makes the variables that refer to objects at a path loose, because those objects may be anywhere now."""
    for fact in _referring(c, Is.LINKED, path):
        if c.roots[fact.variable] is not spared and not is_debt(c, fact):
            _loosen(c, fact)
    for fact in _referring(c, Is.LOOSE, path):
        c.forget(fact.__eq__)
        c.add(fact._replace(source=fact.source._replace(is_known=False)))


def is_debt(c: Code, fact: Fact) -> bool:
    return bool(c.facts(Is.OWED, c.roots[fact.variable]))


def _vacate_root(c: Code, root: Root, *, has_heir: bool = True) -> None:
    vacate(c, [("", Place(root))], Effect.REPLACES, has_heir=has_heir)


def vacate(
    c: Code, targets: list[tuple[str, Place]], effect: Effect, *, has_heir: bool, at: str = "", heir: Root | None = None
) -> bool:
    """Adjusts links after objects have left a place, or have left a container at the position `at` or at all.

    With `has_heir`, the objects are not stored anywhere else, so one variable may own them now. That is `heir`, or the
    one that was assigned last. Returns whether a debt is settled.
    """
    paths = [target.path if effect == Effect.REPLACES else (*target.path, ITEM) for _, target in targets]
    is_total = not at and [(condition, target.indexes) for condition, target in targets] == [("", [])]
    links = [fact for path in paths for fact in _referring(c, Is.LINKED, path)]
    copies = [fact for path in paths for fact in _referring(c, Is.LOOSE, path)]
    is_gone = has_heir or bool(at)
    debts = {fact.variable for fact in links if is_debt(c, fact)}
    settled = {fact.variable for fact in _referring(c, Is.OWED, paths[0])} if is_total and has_heir else set()
    settled |= debts if is_gone else set()
    variables = [c.roots[fact.variable] for fact in links if fact.variable not in debts]
    if not has_heir or settled:
        heir = None
    elif heir not in variables:
        heir = max(variables, key=lambda each: each.assigned_at, default=None)
    for (condition, target), path in zip(targets, paths, strict=True):
        for fact in _referring(c, Is.LINKED, path):
            if c.roots[fact.variable] is heir or fact.variable in settled:
                _detach(c, fact, condition, target, at)
    if is_total and has_heir and not settled and len({fact.variable for fact in links + copies}) == 1:
        c.forget(copies.__contains__)
    for variable in sorted(settled & debts):
        c.check(f"{c.roots[variable].tag} == 0", TWICE)
    c.forget(lambda fact: fact.variable in settled or (fact.variable in debts and fact.what == Is.LINKED))
    for path in paths:
        disturb(c, path, heir)
    if heir:
        c.add(Fact(Is.OWNER, heir.code), *[Fact(Is.DETACHED, heir.code)] * (not is_total))
    if is_total:
        c.forget(links.__contains__)
    return bool(settled)


def _detach(c: Code, fact: Fact, condition: str, target: Place, at: str) -> None:
    variable = c.roots[fact.variable]
    number, own = variable.links[fact.source.path]
    tests = [condition, *(f"{a} == {b}" for a, b in zip(own.indexes, target.indexes, strict=False))]
    if not at:
        _unlink(c, fact, " && ".join(filter(None, tests)))
        return
    index = own.indexes[len(target.indexes)]
    with c.block(f"if {' && '.join(filter(None, [f'{variable.tag} == {number}', *tests]))}"):
        c.emit(f"if {index} == {at} {{ {variable.tag} = 0; }} else if {index} > {at} {{ {index} -= 1; }}")


def release(c: Code, variables: list[Root]) -> None:
    """Ends variables. Their objects pass to the variables that refer to them."""
    ended = {each.code for each in variables}
    c.forget(lambda fact: fact.variable in ended)
    for variable in variables:
        _vacate_root(c, variable)


def taken_by(variable: str) -> tuple[str, ...]:
    """Returns the source path of a local container from which this variable's object has been stored."""
    return *SOMEWHERE.path, variable


def give_away(c: Code, source: Source, taker: Root | None = None) -> None:
    """Makes a local variable loose, because its objects at the source have another owner now."""
    root = c.roots[source.path[0]]
    if root.kind == Kind.BORROWED:
        c.take_parameter(root, is_changed=False)
    disturb(c, source.path, taker)
    holders = {root.code}
    holders |= {fact.variable for fact in c.facts(Is.LINKED) if is_within(source.path[:-1], fact.source.path)}
    loose = Source(taken_by(taker.code if taker else ""), len(source.path) > 1, False)
    c.add(*(Fact(Is.LOOSE, holder, loose) for holder in holders))
