"""Converts between an application's objects and the plain values that schemas read and write."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum, Flag
from types import NoneType
from typing import Any, Final
from uuid import UUID

from streamlog.client.schemas.shapes import SCALARS, Shape, is_model
from streamlog.schemas.errors import InvalidPayload, shortened, shown
from streamlog.schemas.json_text import from_base64
from streamlog.schemas.limits import DEPTH_MAX

_PLAIN: Final = frozenset(SCALARS)
_CONVERSIONS: Final[dict[tuple[type, type], Callable[[Any], Any]]] = {
    (int, float): float,
    (bytes, str): bytes.decode,
    (str, datetime): datetime.fromisoformat,
    (str, date): date.fromisoformat,
    (str, time): time.fromisoformat,
    (str, UUID): UUID,
    (UUID, str): str,
    (str, Decimal): Decimal,
    (int, Decimal): Decimal,
    (float, Decimal): lambda number: Decimal(repr(number)),
    (str, bytes): str.encode,
}
"""How a decoded value of the first type becomes one of the second."""
_JSON_CONVERSIONS: Final = _CONVERSIONS | {
    (str, bytes): from_base64,
    (float, int): lambda number: int(f"{number}".removesuffix(".0")),
}


def plain(value: Any, depth: int = 0) -> Any:
    """Replace objects by dicts, enum members by their values, and sets by lists.

    Raises InvalidPayload if the value is nested too deeply, as one that contains itself is.
    """
    kind = type(value)
    if kind in _PLAIN:
        return value
    if depth > DEPTH_MAX:
        raise InvalidPayload(f"is nested deeper than the limit of {DEPTH_MAX} levels")
    depth += 1
    if isinstance(value, Mapping):
        return {plain(key, depth): plain(each, depth) for key, each in value.items()}
    if isinstance(value, Enum):
        return plain(value.value, depth)
    if isinstance(value, list | tuple):
        return [plain(each, depth) for each in value]
    if isinstance(value, set | frozenset):
        # Equal keys must give equal bytes in every process, whatever its hash seed is.
        return sorted((plain(each, depth) for each in value), key=repr)
    if dataclasses.is_dataclass(kind):
        fields = dataclasses.fields(kind)
        return {each.name: plain(getattr(value, each.name), depth) for each in fields}
    if is_model(kind):
        return plain(value.model_dump(by_alias=True, round_trip=True, warnings=False), depth)
    return value


class Builder:
    """Builds an application's objects from decoded values of any version of a schema."""

    def __init__(self, *, is_json: bool, dry_run: bool = False) -> None:
        """Create a builder. `is_json` says that bytes arrive as base64.

        With `dry_run`, records stay dicts and sets stay lists, so no code of the application runs.
        """
        self._dry_run = dry_run
        self._conversions = _JSON_CONVERSIONS if is_json else _CONVERSIONS

    def build(self, shape: Shape, value: Any) -> Any:
        """Build the object that a shape describes from a decoded value. Raises InvalidPayload."""
        if shape.kind == "scalar":
            if type(value) is shape.python:
                return value
            with suppress(KeyError, ValueError, ArithmeticError):
                return self._conversions[type(value), shape.python](value)
        elif shape.kind == "record" and isinstance(value, dict):
            return self._record(shape, value)
        elif shape.kind == "union":
            return self.choose(shape, value)[1]
        elif shape.kind == "list" and isinstance(value, list):
            (item,) = shape.children
            items = [self._child(at, item, each) for at, each in enumerate(value)]
            return items if self._dry_run else shape.python(items)
        elif shape.kind == "map" and isinstance(value, dict):
            keys, item = shape.children
            return {
                self.build(keys, key): self._child(str(key), item, each)
                for key, each in value.items()
            }
        elif shape.kind == "choice":
            if (member := _choice(shape, value)) is not dataclasses.MISSING:
                return member
        elif shape.kind == "other":
            return value
        raise InvalidPayload(f"must be {_expected(shape)}, but it is {shown(value)}")

    def _child(self, step: str | int, shape: Shape, value: Any) -> Any:
        try:
            return self.build(shape, value)
        except InvalidPayload as error:
            error.path.insert(0, step)
            raise

    def choose(self, shape: Shape, value: Any) -> tuple[Shape, Any]:
        """Return the branch of a union that takes a value, and the object. Raises InvalidPayload."""
        errors = []
        for branch in sorted(shape.children, key=lambda each: not _fits_exactly(each, value)):
            try:
                return branch, self.build(branch, value)
            except InvalidPayload as error:
                if branch.python is not NoneType:
                    errors.append(error)
        if len(errors) == 1:
            raise errors[0]
        raise InvalidPayload(f"must be {_expected(shape)}, but it is {shown(value)}")

    def _record(self, shape: Shape, value: dict[str, Any]) -> Any:
        kind, validates = shape.python, is_model(shape.python)
        arguments: dict[str, Any] = {}
        attributes: dict[str, Any] = {}
        for field in shape.fields:
            if field.name in value:
                try:
                    made = self._child(field.name, field.shape, value[field.name])
                except InvalidPayload:
                    # No model validates in a dry run, so a Literal must select the branch here.
                    if not validates or (self._dry_run and field.shape.kind == "choice"):
                        raise
                    made = value[field.name]  # The model's own validators may accept it.
            elif not field.is_required:
                continue
            elif field.shape.is_optional:
                made = None
            else:
                problem = f"is missing, and it has no default in {kind.__name__}"
                raise InvalidPayload(problem, [field.name])
            if self._dry_run:
                arguments[field.name] = made
            elif not field.is_argument:
                attributes[field.attribute] = made
            else:
                _put(arguments, (field.attribute,) if shape.by_name else field.argument, made)
        if self._dry_run:
            return arguments
        result = _construct(shape, arguments, validates=validates)
        for name, each in attributes.items():
            object.__setattr__(result, name, each)
        return result


def _put(arguments: dict[Any, Any], path: tuple[str | int, ...], value: Any) -> None:
    """Store a value in nested dicts. Pydantic looks up an index in a dict as it does in a list."""
    if len(path) == 1:
        arguments[path[0]] = value
    elif isinstance(inner := arguments.setdefault(path[0], {}), dict):
        _put(inner, path[1:], value)


def _construct(shape: Shape, arguments: dict[str, Any], *, validates: bool) -> Any:
    """Instantiate a record's class. Raises InvalidPayload with the field's name from the schema."""
    kind = shape.python
    try:
        if shape.by_name:
            return kind.model_validate(arguments, by_alias=False, by_name=True)
        return kind.model_validate(arguments) if validates else kind(**arguments)
    except (ValueError, TypeError) as error:
        first = error.errors()[0] if validates and hasattr(error, "errors") else {}
        problem = f"is refused by {kind.__name__} ({shortened(first.get('msg', str(error)))})"
        path = first.get("loc", ())
        for field in shape.fields:
            given = (field.attribute,) if shape.by_name else field.argument
            if path[: len(given)] == given:
                path = (field.name, *path[len(given) :])
                break
        raise InvalidPayload(problem, path) from error


def _choice(shape: Shape, value: Any) -> Any:
    """Return the member of an enum or a `Literal` that a value stands for, or MISSING."""
    for each in shape.choices:
        if plain(each) == value:
            return each
    for each in shape.choices:  # Protobuf's enums arrive as names.
        if isinstance(each, Enum) and each.name == value:
            return each
    if type(value) is int and isinstance(shape.python, type) and issubclass(shape.python, Flag):
        with suppress(ValueError):
            if plain(combined := shape.python(value)) == value:
                return combined
    return dataclasses.MISSING


def _fits_exactly(shape: Shape, value: Any) -> bool:
    if shape.kind == "record":
        return isinstance(value, dict) and value.keys() == {each.name for each in shape.fields}
    return type(value) is shape.python


def _expected(shape: Shape) -> str:
    if shape.kind == "choice":
        return shortened(f"one of {', '.join(shown(plain(each)) for each in shape.choices)}")
    if shape.kind == "union":
        return " or ".join(map(_expected, shape.children))
    return "None" if shape.python is NoneType else f"of type {shape.python.__name__}"
