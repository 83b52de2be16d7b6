"""Chooses the columns for records that are read as Arrow: values stay bytes, or become their fields.

Invariant: each record becomes exactly one row, whatever its value is.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Final, Literal, TypeAlias

import pyarrow as pa
from google.protobuf.message import Message

from streamlog.client.arrow.batches import RECORD_SCHEMA
from streamlog.client.arrow.json_values import JsonValueDecoder
from streamlog.client.arrow.protobuf_values import ProtobufValueDecoder
from streamlog.client.arrow.registered_values import (
    RegisteredValueDecoder,
    SchemasById,
    registry_metadata_of,
)
from streamlog.client.errors import RecordUndecodable

Values: TypeAlias = Literal["bytes", "json", "schema"] | pa.Schema | type[Message]

_COLUMNS_WITHOUT_VALUE: Final = RECORD_SCHEMA.remove(RECORD_SCHEMA.get_field_index("value"))
_TOMBSTONE: Final = pa.field("tombstone", pa.bool_())
_INVALID_VALUE_FIELD: Final = pa.field("invalid_value", pa.binary())
_BUILT_IN_COLUMN_NAMES: Final = (
    *_COLUMNS_WITHOUT_VALUE.names,
    _TOMBSTONE.name,
    _INVALID_VALUE_FIELD.name,
)


class InvalidValue(RecordUndecodable):
    """A record's value does not fit the columns.

    `problem` names the record and the cause, without advice.
    """

    def __init__(self, batch: pa.RecordBatch, invalid: Mapping[int, str]) -> None:
        """Build the error for the batch's first invalid row. `invalid` maps row numbers to problems."""
        row = min(invalid)
        topic, partition, offset = (column[row].as_py() for column in batch.columns[:3])
        super().__init__(topic, partition, offset, "value")
        self.problem = f"the value of {topic}/{partition} at offset {offset} {invalid[row]}"
        self.message = (
            f"{self.problem}; keep_invalid=True puts such values into the column invalid_value,"
            " and values='bytes' leaves all values undecoded"
        )
        self.args = (self.message,)


class ArrowLayout:
    """The columns (`schema`) of records that are read as Arrow, and the decoding of values into them.

    The constructor raises TypeError or ValueError.
    """

    def __init__(self, values: Values, keep_invalid: bool) -> None:
        """Choose the columns and the decoder for the arguments of `Reading.iter_arrow`.

        If `values` was "json" or "schema", the caller must pass the inferred Arrow schema instead.
        """
        self._decoder = _choose_value_decoder(values)
        self._keep_invalid = keep_invalid
        self.needs_registered_schemas = isinstance(self._decoder, RegisteredValueDecoder)
        self.schema = RECORD_SCHEMA
        self.renamed_fields: dict[str, str] = {}
        """The column name of each field whose own name collides with a built-in column."""
        if self._decoder is not None:
            value_schema = self._decoder.schema
            value_column_names = column_names(value_schema.names, _BUILT_IN_COLUMN_NAMES)
            self.renamed_fields = {
                field_name: column_name
                for field_name, column_name in zip(
                    value_schema.names, value_column_names, strict=True
                )
                if field_name != column_name
            }
            built_in_fields = [
                *_COLUMNS_WITHOUT_VALUE,
                _TOMBSTONE,
                *([_INVALID_VALUE_FIELD] if keep_invalid else []),
            ]
            self.schema = pa.schema(
                [*built_in_fields, *zip(value_column_names, value_schema.types, strict=True)]
            )

    def convert_batch(
        self, batch: pa.RecordBatch, schemas: SchemasById | None = None
    ) -> pa.RecordBatch:
        """Replace a record batch's column of raw values with their decoded fields. Raises InvalidValue.

        If `needs_registered_schemas` is set, pass the registered schemas that the values name. Any thread may call
        this method.
        """
        if self._decoder is None:
            return batch
        values = batch["value"]
        if isinstance(self._decoder, RegisteredValueDecoder):
            decoded_columns, problems_by_row = self._decoder.decode(values, schemas or {})
        else:
            decoded_columns, problems_by_row = self._decoder.decode(values)
        built_in_columns = [*batch.select(_COLUMNS_WITHOUT_VALUE.names).columns, values.is_null()]
        if self._keep_invalid:
            invalid_rows = [row if row in problems_by_row else None for row in range(len(values))]
            built_in_columns.append(values.take(pa.array(invalid_rows, pa.int32())))
        elif problems_by_row:
            raise InvalidValue(batch, problems_by_row)
        return pa.RecordBatch.from_arrays([*built_in_columns, *decoded_columns], schema=self.schema)


def column_names(fields: Sequence[str], reserved: Collection[str]) -> list[str]:
    """Return column names, prefixing a reserved name with "value_" until it is unique.

    Names are compared without case, as in SQL.
    """
    used_names = {*reserved, *map(str.lower, fields)}
    names = []
    for name in fields:
        if name.lower() in reserved:
            while name.lower() in used_names:
                name = f"value_{name}"
            used_names.add(name.lower())
        names.append(name)
    return names


def _choose_value_decoder(
    values: object,
) -> JsonValueDecoder | ProtobufValueDecoder | RegisteredValueDecoder | None:
    if isinstance(values, pa.Schema):
        return (
            RegisteredValueDecoder(values)
            if registry_metadata_of(values)
            else JsonValueDecoder(values)
        )
    if isinstance(values, type) and issubclass(values, Message):
        return ProtobufValueDecoder(values)
    if values == "bytes":
        return None
    raise (ValueError if isinstance(values, str) else TypeError)(
        f"values is {values!r}; allowed are 'bytes', 'json', 'schema', a pyarrow.Schema for"
        " JSON and the class of a protobuf message"
    )
