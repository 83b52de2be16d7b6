"""Ensures that a serializer made from a class writes only what that class reads back.

A schema allows more than its class. Avro takes any string for a UUID and any number for a time, JSON
has only strings for both, and neither says whether a value was a dict or an object. This module
therefore decodes the payload, and compares what a reader makes of it with what was written. It skips
that work for the classes and the values whose outcome is certain.

Storing the type instead would change the payload, which other clients read too.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from datetime import MAXYEAR, MINYEAR, date, datetime, time
from decimal import Decimal
from types import NoneType
from typing import Any, Final
from uuid import UUID

from streamlog.client.schemas.objects import ObjectBuilder, to_plain_value
from streamlog.client.schemas.shapes import ShapeField, TypeShape, is_pydantic_model
from streamlog.schemas import Schema, SchemaType
from streamlog.schemas.errors import InvalidPayload, short_repr

_JSON_TYPES: Final = frozenset((NoneType, bool, int, float, str))
_AVRO_TYPES: Final = _JSON_TYPES | {bytes}
_SUBSTITUTE_TYPES: Final[dict[type, tuple[type, ...]]] = {
    **dict.fromkeys((datetime, date, time, UUID), (str,)),
    Decimal: (str, int, float),
    float: (str, int),
    int: (float,),
    bytes: (bytearray,),
}
"""For each type, the other types that may be written in its place.

A number may not stand for a time, because it has no unit.
"""


class RoundTripChecker:
    """Checks that a value serialized from a class would be deserialized with the same types.

    Its methods raise InvalidPayload. They see a value in three forms: `written` is the application's
    object, `data` is that object as plain dicts and lists, and `decoded` is what the payload decodes to.
    """

    def __init__(self, shape: TypeShape, schema: Schema) -> None:
        self._shape = shape
        self._schema = schema
        self._is_json = schema.schema_type == SchemaType.JSON
        self._avro_validation_suffices = not self._is_json and _avro_ensures_round_trip(
            shape, set()
        )
        self._reader = ObjectBuilder(is_json=self._is_json)
        self._dry_run_builder = ObjectBuilder(is_json=self._is_json, dry_run=True)

    def check(self, written: Any, data: Any, payload: bytes, *, native: bool) -> None:
        """Raise InvalidPayload if deserializing `payload` would fail, or change the value's types.

        If `native` is False, the value came from JSON and has no types to preserve, so it only has to be
        readable.
        """
        if self._avro_validation_suffices or _is_sure_to_read_back(self._shape, data):
            return
        # Encoding has validated the JSON already.
        decoded = (
            json.loads(payload) if self._is_json else self._schema.decode(payload, native=True)
        )
        if native:
            self._check_reads_back(self._shape, written, data, decoded)
        else:
            self._reader.build(self._shape, decoded)

    def _check_reads_back(self, shape: TypeShape, written: Any, data: Any, decoded: Any) -> None:
        if data is None:
            return
        if shape.kind == "union":
            branch = self._check_union_member_reads_back(shape, written, decoded)
            if not self._is_json and _is_tagged_union_value(data, decoded):
                ((label, written),) = _pair_keys_with_originals(written, data)
                data = data[label]
            self._check_reads_back(branch, written, data, decoded)
        elif shape.kind == "choice":
            if to_plain_value(member := self._dry_run_builder.build(shape, decoded)) != data:
                raise InvalidPayload(
                    f"is {short_repr(data)}, which would be read as {short_repr(member)}"
                )
        elif shape.kind == "other" and not isinstance(written, Mapping | type(decoded)):
            advice = "Annotate the field with that type, or convert the value"
            raise _wrong_type_error(written, type(decoded).__name__, type(written).__name__, advice)
        elif shape.kind == "record":
            self._check_fields_read_back(shape, written, data, decoded)
        elif isinstance(decoded, dict | list) and type(data) is type(decoded):
            self._check_items_read_back(shape, written, data, decoded)
        else:
            read = type(self._dry_run_builder.build(shape, decoded))
            if not isinstance(data, (read, *_SUBSTITUTE_TYPES.get(read, ()))):
                advice = f"Convert it to {read.__name__}"
                raise _wrong_type_error(data, read.__name__, type(data).__name__, advice)

    def _check_union_member_reads_back(
        self, union: TypeShape, written: Any, decoded: Any
    ) -> TypeShape:
        """Return the member of a union type as which a deserializer would read the value.

        Raises InvalidPayload if the application wrote the value as a different member.
        """
        if len(branches := _non_null_branches(union)) == 1 and decoded is not None:
            return branches[0]
        chosen, read = self._dry_run_builder.choose_union_branch(union, decoded)
        if chosen.kind in ("scalar", "choice") and read == written:
            return chosen
        own = [each for each in branches if _has_exact_type(each, written)]
        own = own or [each for each in branches if _is_instance(each, written)]
        # A value without a branch of its own stands for another type, as a dict may for a class.
        if own and chosen not in own:
            advice = "Wrap the union's types in classes that have different fields"
            raise _wrong_type_error(written, chosen.name, own[0].name, advice)
        return chosen

    def _check_items_read_back(
        self, shape: TypeShape, written: Any, data: Any, decoded: Any
    ) -> None:
        item = shape.children[-1] if shape.children else shape  # The parts of Any are Any.
        for step, part in _pair_keys_with_originals(written, data):
            if isinstance(data, dict) and not isinstance(step, str):
                raise InvalidPayload(f"has the key {short_repr(step)}, which is not a string")
            if isinstance(data, dict) and step not in decoded:
                raise InvalidPayload(
                    f"has the key {short_repr(step)}, which would not be read back"
                )
            try:
                if shape.kind == "map":
                    self._dry_run_builder.build(shape.children[0], str(step))
                self._check_reads_back(item, part, data[step], decoded[step])
            except InvalidPayload as error:
                error.path.insert(0, step)
                raise

    def _check_fields_read_back(
        self, shape: TypeShape, written: Any, data: Any, decoded: Any
    ) -> None:
        for field in shape.fields:
            if (name := field.name) not in data or name not in decoded:
                continue
            if isinstance(written, Mapping):
                part = written.get(name, data[name])
            else:
                part = getattr(written, field.attribute, data[name])
            try:
                self._check_reads_back(field.shape, part, data[name], decoded[name])
            except InvalidPayload as error:
                if not (
                    is_pydantic_model(shape.python)
                    and self._pydantic_reads_field_back(shape, field, part, decoded)
                ):
                    error.path.insert(0, name)
                    raise

    def _pydantic_reads_field_back(
        self, model: TypeShape, field: ShapeField, part: Any, decoded: Any
    ) -> bool:
        """Return whether a Pydantic model's own validators can read back a field of the decoded value.

        This is asked for a field that its type annotation alone would reject or change.
        """
        if getattr(self._reader.build(model, decoded), field.attribute) == part:
            return True
        try:
            self._dry_run_builder.build(field.shape, decoded[field.name])
        except InvalidPayload:
            return True  # The value is in a format of the model's own, which it has just accepted.
        return False


def _avro_ensures_round_trip(shape: TypeShape, seen: set[TypeShape]) -> bool:
    """Return whether Avro's own validation ensures that values of this Python type read back intact.

    If so, the values need no further check.
    """
    if shape in seen:
        return True
    seen.add(shape)
    if shape.kind in ("scalar", "choice", "other"):
        return shape.kind == "scalar" and shape.python in _AVRO_TYPES
    kinds = [each.kind for each in _non_null_branches(shape)] if shape.kind == "union" else []
    if len(kinds) > 1 and set(kinds) != {"scalar"}:
        return False
    parts = (*shape.children, *(each.shape for each in shape.fields))
    return all(_avro_ensures_round_trip(each, seen) for each in parts)


def _is_sure_to_read_back(shape: TypeShape, data: Any) -> bool:
    """Return whether a value has exactly its annotated types, so that it is sure to read back intact."""
    kind = type(data)
    if shape.kind == "scalar":
        # In UTC, a time in the first or the last year may be out of Python's range.
        return kind is shape.python and (kind is not datetime or MINYEAR < data.year < MAXYEAR)
    if shape.kind == "record" and kind is dict:
        return all(
            each.name in data and _is_sure_to_read_back(each.shape, data[each.name])
            for each in shape.fields
        )
    if shape.kind == "union":
        branches = _non_null_branches(shape)
        return data is None or (len(branches) == 1 and _is_sure_to_read_back(branches[0], data))
    if shape.kind == "list" and kind is list:
        return all(_is_sure_to_read_back(shape.children[0], each) for each in data)
    if shape.kind == "map" and kind is dict:
        keys, item = shape.children
        return all(
            _is_sure_to_read_back(keys, key) and _is_sure_to_read_back(item, each)
            for key, each in data.items()
        )
    return kind in _JSON_TYPES and data in map(to_plain_value, shape.choices)


def _is_tagged_union_value(data: Any, decoded: Any) -> bool:
    """Return whether the encoder treated a one-key dict as Avro's notation for a union's value.

    An example is {"string": "a"}, which decodes to "a".
    """
    keys = decoded if isinstance(decoded, dict) else ()
    return isinstance(data, dict) and len(data) == 1 and next(iter(data)) not in keys


def _pair_keys_with_originals(written: Any, data: Any) -> Iterator[tuple[Any, Any]]:
    """Pair each key or index of the plain dict or list `data` with the application's original item.

    The originals come from `written`. If a Pydantic model has replaced the items, those of `data` are
    used instead.
    """
    if isinstance(written, Mapping):
        written = list(written.values())
    elif isinstance(written, set | frozenset):
        written = sorted(
            written, key=lambda each: repr(to_plain_value(each))
        )  # As `to_plain_value` sorts it.
    steps = data if isinstance(data, dict) else range(len(data))
    if not isinstance(written, list | tuple) or len(written) != len(data):
        written = [data[step] for step in steps]
    return zip(steps, written, strict=True)


def _non_null_branches(union: TypeShape) -> list[TypeShape]:
    return [each for each in union.children if each.python is not NoneType]


def _has_exact_type(shape: TypeShape, value: Any) -> bool:
    """Return whether a value and its items have exactly the types in `shape`, and not subclasses."""
    if shape.kind == "union":
        return any(_has_exact_type(each, value) for each in shape.children)
    if shape.kind == "choice" and not isinstance(shape.python, type):
        return any(type(each) is type(value) and each == value for each in shape.choices)
    if type(value) is not shape.python:
        return shape.kind == "other"
    items = value.values() if shape.kind == "map" else value if shape.kind == "list" else ()
    return all(_has_exact_type(shape.children[-1], each) for each in items)


def _is_instance(shape: TypeShape, value: Any) -> bool:
    if shape.kind == "map":
        return isinstance(value, Mapping)
    return shape.kind in ("list", "record") and isinstance(value, shape.python)


def _wrong_type_error(value: Any, read_as: str, own: str, advice: str) -> InvalidPayload:
    return InvalidPayload(
        f"is {short_repr(value)}, which would be read as {read_as} and not as {own}. {advice}"
    )
