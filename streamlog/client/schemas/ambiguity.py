"""Refuses a value that a reader of the same class would take for another type.

A decoded value does not say whether it was a dict or an object, a list or a set, an enum's member or
its value. The annotation settles that, except in a union and in `Any`. There, this module compares the
written object with the choice that a reader makes.

Storing the type instead would change the payload, which other clients read too.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from types import NoneType
from typing import Any, Final

from streamlog.client.schemas.objects import Builder, plain
from streamlog.client.schemas.shapes import Shape
from streamlog.schemas.errors import InvalidPayload, shown

_COLLECTIONS: Final = (list, tuple, set, frozenset)


def can_be_ambiguous(root: Shape) -> bool:
    """Return whether a shape contains `Any`, or a union of several types that are not all scalars."""
    seen, waiting = {root}, [root]
    while waiting:
        shape = waiting.pop()
        kinds = [each.kind for each in _branches(shape)] if shape.kind == "union" else []
        if shape.kind == "other" or (len(kinds) > 1 and set(kinds) != {"scalar"}):
            return True
        new = {*shape.children, *(each.shape for each in shape.fields)} - seen
        seen |= new
        waiting += new
    return False


def check_unambiguous(reader: Builder, shape: Shape, written: Any, decoded: Any) -> None:
    """Raise InvalidPayload if `reader`, a dry run, would give a part of `written` another type.

    `decoded` is the plain value that the payload of `written` decodes to.
    """
    if written is None:
        return
    if shape.kind == "union":
        if (branch := _checked_branch(reader, shape, written, decoded)) is not None:
            check_unambiguous(reader, branch, written, decoded)
        return
    if shape.kind == "other" and not isinstance(written, Mapping | type(decoded)):
        advice = "Annotate the field with that type, or convert the value"
        raise _mistaken(written, type(decoded).__name__, type(written).__name__, advice)
    for step, child, part in _parts(shape, written, decoded):
        try:
            check_unambiguous(reader, child, part, decoded[step])
        except InvalidPayload as error:
            error.path.insert(0, step)
            raise


def _checked_branch(reader: Builder, union: Shape, written: Any, decoded: Any) -> Shape | None:
    """Return the branch that a reader chooses, if that is known. Raises InvalidPayload."""
    if len(branches := _branches(union)) == 1:
        return branches[0]
    try:
        chosen, read = reader.choose(union, decoded)
    except InvalidPayload:
        return None  # The validators of an enclosing model decide.
    if chosen.kind in ("scalar", "choice") and read == written:
        return chosen
    own = [each for each in branches if _is_exactly(each, written)]
    own = own or [each for each in branches if _is_instance(each, written)]
    # A value without a branch of its own stands for another type, as a dict may for a class.
    if own and chosen not in own:
        advice = "Wrap the union's types in classes that have different fields"
        raise _mistaken(written, _name(chosen), _name(own[0]), advice)
    return chosen


def _parts(shape: Shape, written: Any, decoded: Any) -> Iterator[tuple[str | int, Shape, Any]]:
    """Yield the key or index, the shape and the written value of each part of a decoded value."""
    item = shape.children[-1] if shape.children else shape  # The parts of Any are Any.
    if shape.kind == "record" and isinstance(decoded, dict):
        for each in shape.fields:
            if each.name not in decoded:
                continue
            if isinstance(written, Mapping):
                yield each.name, each.shape, written.get(each.name)
            else:
                yield each.name, each.shape, getattr(written, each.attribute, None)
    elif isinstance(written, Mapping) and isinstance(decoded, dict):
        yield from ((plain(k), item, each) for k, each in written.items() if plain(k) in decoded)
    elif isinstance(written, _COLLECTIONS) and isinstance(decoded, list):
        if isinstance(written, set | frozenset):
            written = sorted(written, key=lambda each: repr(plain(each)))  # As `plain` sorts it.
        yield from ((at, item, each) for at, each in enumerate(written[: len(decoded)]))


def _branches(union: Shape) -> list[Shape]:
    return [each for each in union.children if each.python is not NoneType]


def _is_exactly(shape: Shape, value: Any) -> bool:
    """Return whether a value, and each item in it, has the very type that a shape names."""
    if shape.kind == "union":
        return any(_is_exactly(each, value) for each in shape.children)
    if shape.kind == "choice":
        return any(type(each) is type(value) and each == value for each in shape.choices)
    if type(value) is not shape.python:
        return shape.kind == "other"
    items = value.values() if shape.kind == "map" else value if shape.kind == "list" else ()
    return all(_is_exactly(shape.children[-1], each) for each in items)


def _is_instance(shape: Shape, value: Any) -> bool:
    if shape.kind == "map":
        return isinstance(value, Mapping)
    return shape.kind in ("list", "record") and isinstance(value, shape.python)


def _name(shape: Shape) -> str:
    if shape.kind == "union":
        return " | ".join(map(_name, shape.children))
    items = f"[{', '.join(map(_name, shape.children))}]" if shape.children else ""
    return f"{shape.python.__name__}{items}"


def _mistaken(value: Any, read_as: str, own: str, advice: str) -> InvalidPayload:
    return InvalidPayload(
        f"is {shown(value)}, which would be read as {read_as} and not as {own}. {advice}"
    )
