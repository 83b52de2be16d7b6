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
"""For each annotated type, the other Python types that a serializer accepts as a field's value.

A number is not accepted for a date or a time, because it has no unit.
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
        decoded_value = (
            json.loads(payload) if self._is_json else self._schema.decode(payload, native=True)
        )
        if native:
            self._check_reads_back(self._shape, written, data, decoded_value)
        else:
            self._reader.build(self._shape, decoded_value)

    def _check_reads_back(
        self, shape: TypeShape, written_value: Any, plain_value: Any, decoded_value: Any
    ) -> None:
        if plain_value is None:
            return
        if shape.kind == "union":
            branch = self._check_union_member_reads_back(shape, written_value, decoded_value)
            if not self._is_json and _is_tagged_union_value(plain_value, decoded_value):
                ((union_tag, written_value),) = _pair_keys_with_originals(
                    written_value, plain_value
                )
                plain_value = plain_value[union_tag]
            self._check_reads_back(branch, written_value, plain_value, decoded_value)
        elif shape.kind == "choice":
            if (
                to_plain_value(member := self._dry_run_builder.build(shape, decoded_value))
                != plain_value
            ):
                raise InvalidPayload(
                    f"is {short_repr(plain_value)}, which would be read as {short_repr(member)}"
                )
        elif shape.kind == "other" and not isinstance(written_value, Mapping | type(decoded_value)):
            advice = "Annotate the field with that type, or convert the value"
            raise _wrong_type_error(
                written_value, type(decoded_value).__name__, type(written_value).__name__, advice
            )
        elif shape.kind == "record":
            self._check_fields_read_back(shape, written_value, plain_value, decoded_value)
        elif isinstance(decoded_value, dict | list) and type(plain_value) is type(decoded_value):
            self._check_items_read_back(shape, written_value, plain_value, decoded_value)
        else:
            read_type = type(self._dry_run_builder.build(shape, decoded_value))
            if not isinstance(plain_value, (read_type, *_SUBSTITUTE_TYPES.get(read_type, ()))):
                advice = f"Convert it to {read_type.__name__}"
                raise _wrong_type_error(
                    plain_value, read_type.__name__, type(plain_value).__name__, advice
                )

    def _check_union_member_reads_back(
        self, union: TypeShape, written_value: Any, decoded_value: Any
    ) -> TypeShape:
        """Return the member of a union type as which a deserializer would read the value.

        Raises InvalidPayload if the application wrote the value as a different member.
        """
        if len(branches := _non_null_branches(union)) == 1 and decoded_value is not None:
            return branches[0]
        chosen_branch, read_value = self._dry_run_builder.choose_union_branch(union, decoded_value)
        if chosen_branch.kind in ("scalar", "choice") and read_value == written_value:
            return chosen_branch
        written_branches = [branch for branch in branches if _has_exact_type(branch, written_value)]
        written_branches = written_branches or [
            branch for branch in branches if _is_instance(branch, written_value)
        ]
        # A value without a branch of its own stands for another type, as a dict may for a class.
        if written_branches and chosen_branch not in written_branches:
            advice = "Wrap the union's types in classes that have different fields"
            raise _wrong_type_error(
                written_value, chosen_branch.name, written_branches[0].name, advice
            )
        return chosen_branch

    def _check_items_read_back(
        self, shape: TypeShape, written_value: Any, plain_value: Any, decoded_value: Any
    ) -> None:
        element_shape = shape.children[-1] if shape.children else shape  # The parts of Any are Any.
        for key_or_index, written_part in _pair_keys_with_originals(written_value, plain_value):
            if isinstance(plain_value, dict) and not isinstance(key_or_index, str):
                raise InvalidPayload(
                    f"has the key {short_repr(key_or_index)}, which is not a string"
                )
            if isinstance(plain_value, dict) and key_or_index not in decoded_value:
                raise InvalidPayload(
                    f"has the key {short_repr(key_or_index)}, which would not be read back"
                )
            try:
                if shape.kind == "map":
                    self._dry_run_builder.build(shape.children[0], str(key_or_index))
                self._check_reads_back(
                    element_shape,
                    written_part,
                    plain_value[key_or_index],
                    decoded_value[key_or_index],
                )
            except InvalidPayload as error:
                error.path.insert(0, key_or_index)
                raise

    def _check_fields_read_back(
        self, shape: TypeShape, written_value: Any, plain_value: Any, decoded_value: Any
    ) -> None:
        for field in shape.fields:
            if (name := field.name) not in plain_value or name not in decoded_value:
                continue
            if isinstance(written_value, Mapping):
                written_part = written_value.get(name, plain_value[name])
            else:
                written_part = getattr(written_value, field.attribute, plain_value[name])
            try:
                self._check_reads_back(
                    field.shape, written_part, plain_value[name], decoded_value[name]
                )
            except InvalidPayload as error:
                if not (
                    is_pydantic_model(shape.python)
                    and self._pydantic_reads_field_back(shape, field, written_part, decoded_value)
                ):
                    error.path.insert(0, name)
                    raise

    def _pydantic_reads_field_back(
        self, model: TypeShape, field: ShapeField, written_part: Any, decoded_value: Any
    ) -> bool:
        """Return whether a Pydantic model's own validators can read back a field of the decoded value.

        This is asked for a field that its type annotation alone would reject or change.
        """
        if getattr(self._reader.build(model, decoded_value), field.attribute) == written_part:
            return True
        try:
            self._dry_run_builder.build(field.shape, decoded_value[field.name])
        except InvalidPayload:
            return True  # The value is in a format of the model's own, which it has just accepted.
        return False


def _avro_ensures_round_trip(shape: TypeShape, seen_shapes: set[TypeShape]) -> bool:
    """Return whether Avro's own validation ensures that values of this Python type read back intact.

    If so, the values need no further check.
    """
    if shape in seen_shapes:
        return True
    seen_shapes.add(shape)
    if shape.kind in ("scalar", "choice", "other"):
        return shape.kind == "scalar" and shape.python in _AVRO_TYPES
    branch_kinds = (
        [branch.kind for branch in _non_null_branches(shape)] if shape.kind == "union" else []
    )
    if len(branch_kinds) > 1 and set(branch_kinds) != {"scalar"}:
        return False
    nested_shapes = (*shape.children, *(field.shape for field in shape.fields))
    return all(
        _avro_ensures_round_trip(nested_shape, seen_shapes) for nested_shape in nested_shapes
    )


def _is_sure_to_read_back(shape: TypeShape, plain_value: Any) -> bool:
    """Return whether a value has exactly its annotated types, so that it is sure to read back intact."""
    value_type = type(plain_value)
    if shape.kind == "scalar":
        # In UTC, a time in the first or the last year may be out of Python's range.
        return value_type is shape.python and (
            value_type is not datetime or MINYEAR < plain_value.year < MAXYEAR
        )
    if shape.kind == "record" and value_type is dict:
        return all(
            field.name in plain_value
            and _is_sure_to_read_back(field.shape, plain_value[field.name])
            for field in shape.fields
        )
    if shape.kind == "union":
        branches = _non_null_branches(shape)
        return plain_value is None or (
            len(branches) == 1 and _is_sure_to_read_back(branches[0], plain_value)
        )
    if shape.kind == "list" and value_type is list:
        return all(_is_sure_to_read_back(shape.children[0], element) for element in plain_value)
    if shape.kind == "map" and value_type is dict:
        key_shape, element_shape = shape.children
        return all(
            _is_sure_to_read_back(key_shape, key)
            and _is_sure_to_read_back(element_shape, entry_value)
            for key, entry_value in plain_value.items()
        )
    return value_type in _JSON_TYPES and plain_value in map(to_plain_value, shape.choices)


def _is_tagged_union_value(plain_value: Any, decoded_value: Any) -> bool:
    """Return whether the encoder treated a one-key dict as Avro's notation for a union's value.

    An example is {"string": "a"}, which decodes to "a".
    """
    decoded_keys = decoded_value if isinstance(decoded_value, dict) else ()
    return (
        isinstance(plain_value, dict)
        and len(plain_value) == 1
        and next(iter(plain_value)) not in decoded_keys
    )


def _pair_keys_with_originals(written_value: Any, plain_value: Any) -> Iterator[tuple[Any, Any]]:
    """Pair each key or index of the plain dict or list `plain_value` with the application's original item.

    The originals come from `written_value`. If a Pydantic model has replaced the items, those of `plain_value` are
    used instead.
    """
    if isinstance(written_value, Mapping):
        written_value = list(written_value.values())
    elif isinstance(written_value, set | frozenset):
        written_value = sorted(
            written_value, key=lambda element: repr(to_plain_value(element))
        )  # As `to_plain_value` sorts it.
    keys_or_indexes = plain_value if isinstance(plain_value, dict) else range(len(plain_value))
    if not isinstance(written_value, list | tuple) or len(written_value) != len(plain_value):
        written_value = [plain_value[key_or_index] for key_or_index in keys_or_indexes]
    return zip(keys_or_indexes, written_value, strict=True)


def _non_null_branches(union: TypeShape) -> list[TypeShape]:
    return [branch for branch in union.children if branch.python is not NoneType]


def _has_exact_type(shape: TypeShape, value: Any) -> bool:
    """Return whether a value and its items have exactly the types in `shape`, and not subclasses."""
    if shape.kind == "union":
        return any(_has_exact_type(branch, value) for branch in shape.children)
    if shape.kind == "choice" and not isinstance(shape.python, type):
        return any(type(choice) is type(value) and choice == value for choice in shape.choices)
    if type(value) is not shape.python:
        return shape.kind == "other"
    elements = value.values() if shape.kind == "map" else value if shape.kind == "list" else ()
    return all(_has_exact_type(shape.children[-1], element) for element in elements)


def _is_instance(shape: TypeShape, value: Any) -> bool:
    if shape.kind == "map":
        return isinstance(value, Mapping)
    return shape.kind in ("list", "record") and isinstance(value, shape.python)


def _wrong_type_error(value: Any, read_as: str, written_as: str, advice: str) -> InvalidPayload:
    return InvalidPayload(
        f"is {short_repr(value)}, which would be read as {read_as} and not as {written_as}. {advice}"
    )
