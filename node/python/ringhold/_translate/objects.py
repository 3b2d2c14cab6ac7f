"""Gives mutable values Python's identity, although Rust copies them.

An *object* is a collection, a dataclass whose fields the class assigns, or a value that contains one. In the state each
object has exactly one place. A variable holds a copy, and is in one of these conditions:

- It *owns* the object.
- It is *linked* to the object's place, which Rust variables remember. Changes are copied in both directions, and
  removals adjust the link. A variable whose object is removed owns it.
- It is *loose*: the place is unknown, as for the items of `sorted(self.jobs)`. It cannot be changed, and cannot be read
  once its original may have changed.

Copying a collection takes time, so a variable that is assigned once is first tried as a *reference*, which only names
the place. If the object may leave that place, or a statement is refused, the next pass makes it a variable.

Storing an object that has a place creates a debt, which the handler must settle by removing it from there.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace

from .._schema import types as t
from .._schema.source import Consequence, Unsupported
from . import links
from .code import UNKNOWN, Code, Value, at_place, loaded, temporary
from .inference import grown
from .places import (
    ITEM,
    SOMEWHERE,
    Effect,
    Fact,
    Is,
    Kind,
    Place,
    Root,
    Source,
    Step,
    Write,
    inner,
    inside,
    is_within,
    part_type,
    sort,
    sorts,
)
from .values import assign, convert, variable_type

_COPY = "`copy.deepcopy(…)`"
_EARLIER = " in an earlier turn"


def named(c: Code, value: Value) -> Value:
    """Returns a value that has a place, so that it can be indexed and changed."""
    if value.place or value.constant is UNKNOWN:
        return value if value.place else held(c, value)
    of = variable_type(value.type)
    with c.aside() as lines:
        code = convert(c, replace(value, sources=()), of).code
    c.lines += lines
    is_table = isinstance(of, t.List) and not lines and not of.has_growing_parts
    code = c.module.constant(code, of) if is_table else c.let(code, of).code
    return unchanging(temporary(code, of))


def unchanging(value: Value) -> Value:
    """Gives a place to a Rust constant, or to a variable that is only read."""
    assert value.is_name
    return at_place(Place(Root("the constant", value.code, value.type, Kind.CONSTANT)), value.type)


def held(c: Code, value: Value) -> Value:
    """Puts a value into a variable that lasts until the end of the statement."""
    variable = c.hidden(variable_type(value.type))
    assign(c, variable, value)
    return at_place(Place(variable), variable.type)


def in_place(c: Code, value: Value) -> Value:
    """Gives a place to a mutable temporary that shares nothing, without copying it."""
    assert value.is_name
    c.roots[value.code] = Root("this value", value.code, value.type, Kind.VARIABLE)
    return at_place(Place(c.roots[value.code]), value.type)


def part(c: Code, whole: Value, step: Step) -> Value:
    """Returns an item or a field of a value that has a place."""
    assert whole.place
    place = whole.place.then(step)
    if c.is_object(place.type):
        return at_place(place, place.type)
    return c.let(place.code(), place.type) if step.name == ITEM else loaded(place)


def item_sources(c: Code, container: Value) -> tuple[Source, ...]:
    """Returns the sources of a new container with some items of this one."""
    assert container.place and isinstance(container.type, t.Container)
    if not c.is_object(container.type.item):
        return ()
    found = c.sources(at_place(container.place.then(Step(ITEM, "0")), container.type.item))
    return tuple(each._replace(is_deep=True) for each in found)


def check_readable(c: Code, root: Root) -> None:
    if c.facts(Is.STALE, root):
        raise Unsupported(
            f"{root.name} holds copies of objects that may have changed since: use it before the change, or take the "
            "objects from their collection again"
        )


def widen(c: Code, place: Place, wanted: t.Type) -> None:
    """Lets a variable whose type is inferred hold another type at this place. The function is then translated again."""

    def rebuilt(of: t.Type, steps: tuple[Step, ...]) -> t.Type:
        if not steps:
            return grown(of, wanted)
        if isinstance(of, t.Option):
            return t.Option(rebuilt(of.inner, steps))
        parts = list(of.parts)
        if not isinstance(of, t.Record):
            parts[-1 if steps[0].name == ITEM else int(steps[0].name)] = rebuilt(
                part_type(of, steps[0].name), steps[1:]
            )
        return of.with_parts(parts)

    is_learned = False
    for each in [place, *(target for _, target in c.resolved(place))]:
        if each.root.kind == Kind.BORROWED:
            c.take_parameter(each.root, is_changed=True)
        if (root := each.root).key and (of := rebuilt(root.type, each.steps)) != root.type:
            c.module.learn(root.key, of)
            is_learned = True
    if is_learned:
        raise Consequence


def _check_changeable(c: Code, place: Place) -> None:
    root, changed = place.root, sort(inner(place.type))
    if root.kind == Kind.CONSTANT:
        raise Unsupported("cannot change a constant: change a `.copy()` of it")
    if any(place.steps or not fact.source.is_deep for fact in c.facts(Is.LOOSE, root)):
        raise Unsupported(
            f"cannot change {root.name}, because the original of this object is not known here: change the object "
            f"in the attribute that holds it, or change a {_COPY}"
        )
    if any(changed in sorts(c.roots[fact.variable].type) for fact in c.facts(Is.OWED)):
        raise Unsupported("this object may be stored in two places: remove it from the first one before this change")
    for _, target in c.resolved(place):
        if target.root.kind == Kind.BORROWED:
            c.take_parameter(target.root, is_changed=True)


def _propagate(c: Code, place: Place, step: tuple[Step, ...], effect: Effect) -> None:
    """Copies a change of the object at a place to its original."""
    changed, variable = sort(inner(place.type)), place.root
    for fact in c.facts(Is.LINKED, variable):
        link, own = variable.links[fact.source.path]
        with c.block(f"if {variable.tag} == {link}"):
            copy = convert(c, loaded(Place(variable)), own.type).code
            c.emit(f"{own.code(is_mutable=True)} = {copy};")
    paths = [target.path for _, target in c.resolved(place)]
    for path in dict.fromkeys([place.path, *paths]):
        c.wrote(Write((*path, *(each.name for each in step)), effect, changed))
    for fact in c.facts(Is.LINKED):
        other, length = c.roots[fact.variable], len(fact.source.path)
        if other is not variable and not links.is_debt(c, fact):
            if inner_paths := [path[length:] for path in paths if is_within(path, fact.source.path)]:
                link, own = other.links[fact.source.path]
                widen(c, Place(other), inner(own.type))
                with c.block(f"if {other.tag} == {link}"):
                    c.emit(f"{other.code} = {convert(c, loaded(own), other.type).code};")
                c.wrote(Write((other.code, *inner_paths[0], *(each.name for each in step)), effect, changed))
    for fact in c.facts(Is.LOOSE):
        is_near = not fact.source.is_known or any(is_within(path, fact.source.path) for path in paths)
        if is_near and changed in sorts(c.roots[fact.variable].type, is_deep=fact.source.is_deep):
            c.add(fact._replace(what=Is.STALE))


@contextlib.contextmanager
def growing(c: Code, container: Value) -> Iterator[str]:
    """Yields the Rust for a container, to which the block adds items at the end. The caller then calls `keep`."""
    assert container.place
    _check_changeable(c, container.place)
    yield container.place.code(is_unwrapped=True, is_mutable=True)
    _propagate(c, container.place, (), Effect.GROWS)


def move(c: Code, container: Value, work: Callable[[str], None], *, at: str = "", is_dropped: bool = False) -> bool:
    """Lets `work` reorder the items of a container, or remove the one at a position, or all.

    `is_dropped` says that the caller keeps none of them. Returns whether a removed object is stored elsewhere too.
    """
    assert container.place
    _check_changeable(c, container.place)
    work(container.place.code(is_unwrapped=True, is_mutable=True))
    targets = c.resolved(container.place)
    _propagate(c, container.place, (), Effect.MOVES)
    return links.vacate(c, targets, Effect.MOVES, has_heir=is_dropped, at=at)


def removed(c: Code, container: Value, item: Value, is_stored: bool) -> Value:
    """Returns the copy of an item that `move` has removed."""
    assert container.place
    is_loose = c.is_object(item.type) and (is_stored or c.facts(Is.LOOSE, container.place.root))
    return replace(item, sources=(SOMEWHERE,) if is_loose else ())


def prepared(c: Code, value: Value, of: t.Type) -> tuple[Value, str]:
    """Returns a value for `keep`, and Rust for it that no change of a container affects."""
    if value.place and value.place.root.kind != Kind.CONSTANT and c.is_object(value.type):
        if value.place.steps or value.place.root.kind == Kind.ATTRIBUTE:
            value = held(c, value)
    stored = convert(c, value, of)
    return value, (c.let(stored.code, of) if stored.place else c.typed(stored)).code


def store(c: Code, place: Place, value: Value, *, is_selection: bool = False) -> None:
    """Assigns to an attribute, a field or an item. A selection consists of distinct items of the former value."""
    widen(c, place, value.type)
    if place.steps:
        _check_changeable(c, place.parent)
    if value.place and value.place.path == place.path and place.indexes:
        raise Unsupported(f"this would store one object in two places: swap them in one statement, or store a {_COPY}")
    if c.is_object(place.type) and value.place:
        value, code = prepared(c, value, place.type)
    else:
        # A large array must not pass through the stack. Only a place that Rust has to borrow needs a temporary.
        stored = convert(c, value, place.type)
        code = c.typed(stored).code if place.is_borrowed else stored.code
    c.emit(f"{place.code(is_mutable=True)} = {code};")
    targets, sources = c.resolved(place), c.sources(value)
    _replaced(c, place)
    if not c.is_object(place.type):
        return
    if is_selection:
        links.vacate(c, targets, Effect.REPLACES, has_heir=False)
        return
    variable = _linkable(c, value)
    own = [each for each in sources if not variable and not place.indexes and is_within(each.path, place.path)]
    links.vacate(c, targets, Effect.REPLACES, has_heir=not own, heir=variable)
    if own and place.root.kind == Kind.ATTRIBUTE:
        value = Value("", value.type, sources=tuple(each for each in sources if not (each in own and each.is_known)))
    keep(c, place, value)


def append_text(c: Code, place: Place, text: Value) -> None:
    """Like `store` of a concatenation, but the `String` at the place keeps its spare room."""
    if place.steps:
        _check_changeable(c, place.parent)
    c.emit(f"{place.code(is_mutable=True)}.push_str({text.code});")
    _replaced(c, place)


def _replaced(c: Code, place: Place) -> None:
    if place.steps:
        _propagate(c, place.parent, place.steps[-1:], Effect.REPLACES)
    else:
        c.wrote(Write(place.path, Effect.REPLACES))


def _linkable(c: Code, value: Value) -> Root | None:
    if not value.place or value.place.steps or value.place.root.kind != Kind.VARIABLE:
        return None
    return None if c.facts(Is.LOOSE, value.place.root) else value.place.root


def keep(c: Code, place: Place, value: Value) -> None:
    """Records that the objects of a value are now at a place too."""
    if not c.is_object(value.type):
        return
    targets, variable = c.resolved(place), _linkable(c, value)
    is_state = any(target.root.kind == Kind.ATTRIBUTE for _, target in targets)
    if variable and (is_state or not c.facts(Is.LINKED, variable)):
        _leave_places(c, variable)
        links.disturb(c, (variable.code,))
        links.link(c, variable, targets)
    elif is_state:
        for source in c.sources(value):
            _take(c, source, value.type)
    else:
        # A loop may add the same objects again.
        sources = [each._replace(is_deep=True, is_known=False) for each in c.sources(value)]
        holders = {place.root.code, *(target.root.code for _, target in targets)}
        holders |= {fact.variable for fact in c.facts(Is.LINKED) if fact.source.path[0] in holders}
        c.add(*(Fact(Is.LOOSE, holder, source) for holder in holders for source in sources))


def _leave_places(c: Code, variable: Root) -> None:
    """Takes a variable's object from the places that it is linked to."""
    linked = [variable.links[fact.source.path] for fact in c.facts(Is.LINKED, variable)]
    in_state = [(f"{variable.tag} == {link}", own) for link, own in linked if own.root.kind == Kind.ATTRIBUTE]
    if in_state and c.facts(Is.DETACHED, variable):
        c.check(f"!({' || '.join(condition for condition, _ in in_state)})", links.TWICE)
    elif in_state:
        debt = c.debt(variable.type)
        links.link(c, debt, in_state, [Fact(Is.OWED, debt.code, Source(own.path)) for _, own in in_state])
    for _, own in linked:
        if own.root.kind != Kind.ATTRIBUTE:
            links.give_away(c, Source(own.path), variable)
        elif not c.facts(Is.DETACHED, variable):
            links.disturb(c, own.path, variable)


def _take(c: Code, source: Source, of: t.Type) -> None:
    if not source.is_known:
        raise Unsupported(f"this may store one object in two places: store a {_COPY}")
    if c.roots[source.path[0]].kind != Kind.ATTRIBUTE:
        links.give_away(c, source)
        return
    links.disturb(c, source.path)
    c.add(Fact(Is.OWED, c.debt(of).code, Source(source.path)))


def check_settled(c: Code) -> None:
    """Refuses to end a handler that has stored an object twice."""
    for fact in c.facts(Is.OWED):
        first = c.roots[fact.source.path[0]].name
        advice = f"remove it from {first} in this method, or store a {_COPY}"
        raise c.debts[fact.variable].error(f"this would share an object of {first} between two places: {advice}")


def carried(c: Code, facts: frozenset[Fact], loop_variables: set[str]) -> set[Fact]:
    """Returns the facts with which the next turn of a loop begins.

    A loop visits each item once, so it does not matter that it has stored the earlier ones. A debt of an earlier turn
    has no position any more.
    """
    found = set()
    for fact in facts:
        if fact.variable in c.debts and fact.what == Is.OWED:
            c.debts[earlier := fact.variable.removesuffix(_EARLIER) + _EARLIER] = c.debts[fact.variable]
            c.roots.setdefault(earlier, replace(c.roots[fact.variable], code=earlier, links={}))
            found.add(fact._replace(variable=earlier))
        elif fact.variable not in c.debts and fact.source.path not in map(links.taken_by, loop_variables):
            is_anywhere = is_within(fact.source.path, SOMEWHERE.path)
            found.add(fact._replace(source=fact.source._replace(path=SOMEWHERE.path)) if is_anywhere else fact)
    return found


def combined(c: Code, values: Iterable[Value]) -> tuple[Source, ...]:
    """Returns the sources of a new value that consists of these."""
    return inside(source for value in values for source in c.sources(value))
