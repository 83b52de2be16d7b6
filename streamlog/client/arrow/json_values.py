"""Decodes JSON record values into typed Arrow columns.

Arrow's parser handles a whole batch at once. If it refuses the batch, smaller slices are tried, and
Python goes through each refused slice value by value (`json_types`). Arrow's own type inference is
not used, because it turns text into timestamps and large integers into floats, and fails when a
field changes its type.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, Literal

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.json

from streamlog.client.arrow import json_types

SLICE_ROWS: Final = 256
"""The number of JSON values per slice, when a batch that Arrow refused is parsed again in slices.

It limits how many rows one unusual value sends through the slow Python path.
"""

ProblemsByRow = dict[int, str]
"""Maps the index of each invalid record value in an Arrow batch to a text that says what is wrong."""


class JsonValueDecoder:
    """Decodes JSON values into the columns of an Arrow schema.

    The constructor raises ValueError for a type that JSON cannot be read as.
    """

    def __init__(self, schema: pa.Schema) -> None:
        self.schema = pa.schema([field.with_nullable(True) for field in schema])
        if len(set(schema.names)) < len(schema):
            raise ValueError(f"the schema has a name twice: {', '.join(schema.names)}")
        try:
            self._null_row = _parse_into_table(pa.array([b"{}"]), self.schema)
        except pa.ArrowException as error:
            raise ValueError(f"{error}; a string takes any JSON value") from None

    def decode(self, values: pa.BinaryArray) -> tuple[list[pa.Array], ProblemsByRow]:
        """Parse JSON record values into one Arrow array per field. Also return the problems by row.

        A null or invalid value gives a null in every array.
        """
        problems_by_row: ProblemsByRow = {}
        try:
            table = _parse_into_table(values, self.schema)
        except pa.ArrowInvalid:
            slice_tables = [
                self._decode_slice(value_slice, first_row, problems_by_row)
                for first_row, value_slice in _split_into_slices(values)
            ]
            table = pa.concat_tables(slice_tables or [self._null_row[:0]])
        return [column.combine_chunks() for column in table.columns], problems_by_row

    def _decode_slice(
        self, values: pa.BinaryArray, first_row: int, problems_by_row: ProblemsByRow
    ) -> pa.Table:
        """Parse a part of a batch's JSON values, which begins at `first_row`, into an Arrow table.

        If Arrow's parser refuses them, rewrite each value in Python to match the schema, and try again.
        The problems of values that still fail are added to `problems_by_row`.
        """
        try:
            return _parse_into_table(values, self.schema)
        except pa.ArrowInvalid:
            struct_type = pa.struct(self.schema)
        rewritten_values = []
        for row, value in enumerate(values.fill_null(b"{}").to_pylist(), first_row):
            try:
                rewritten_values.append(
                    json_types.dump(json_types.load(value), struct_type).encode()
                )
            except (ValueError, RecursionError) as error:
                problems_by_row[row] = f"is not a JSON object ({error})"
                rewritten_values.append(b"{}")
        return self._parse_by_bisection(pa.array(rewritten_values), first_row, problems_by_row)

    def _parse_by_bisection(
        self, objects: pa.BinaryArray, first_row: int, problems_by_row: ProblemsByRow
    ) -> pa.Table:
        """Parse the objects in ever smaller halves, to find the rows that do not fit the schema."""
        try:
            return _parse_into_table(objects, self.schema)
        except pa.ArrowInvalid as error:
            if len(objects) == 1:
                problems_by_row[first_row] = (
                    f"does not fit the schema ({str(error).removesuffix(' in row 0')})"
                )
                return self._null_row
        half_count = len(objects) // 2
        first_half_table = self._parse_by_bisection(
            objects[:half_count], first_row, problems_by_row
        )
        return pa.concat_tables(
            [
                first_half_table,
                self._parse_by_bisection(
                    objects[half_count:], first_row + half_count, problems_by_row
                ),
            ]
        )


def infer_type(values: pa.BinaryArray, known: pa.StructType) -> tuple[pa.StructType, ProblemsByRow]:
    """Widen the struct type `known` so that it can store these JSON values.

    Return the wider type, and the problem of each row that is not a JSON object. Raises ValueError for
    too many fields.
    """
    problems_by_row: ProblemsByRow = {}
    if _all_fit_type(values, known):
        return known, problems_by_row
    for first_row, value_slice in _split_into_slices(values):
        if _all_fit_type(value_slice, known):
            continue
        for row, value in enumerate(value_slice.fill_null(b"{}").to_pylist(), first_row):
            try:
                value_type = json_types.arrow_type_of(json_types.load(value))
            except (ValueError, RecursionError) as error:
                problems_by_row[row] = f"is not a JSON object ({error})"
            else:
                known = json_types.widen_struct(known, value_type)
    return known, problems_by_row


def _split_into_slices(values: pa.BinaryArray) -> Iterator[tuple[int, pa.BinaryArray]]:
    for first_row in range(0, len(values), SLICE_ROWS):
        yield first_row, values.slice(first_row, SLICE_ROWS)


def _all_fit_type(values: pa.BinaryArray, struct_type: pa.StructType) -> bool:
    try:
        _parse_into_table(values, pa.schema(struct_type), other_fields="error")
    except pa.ArrowInvalid:
        return False
    return True


def _parse_into_table(
    values: pa.BinaryArray, schema: pa.Schema, other_fields: Literal["ignore", "error"] = "ignore"
) -> pa.Table:
    """Parse the values into a table in which row i is value i. Raises ArrowInvalid.

    The parser reads one text and knows nothing of record boundaries. But each value begins with "{"
    and ends with "}", and the sequence "}", newline, "{" cannot occur inside a JSON object. So no
    object spans two values, and each value gives at least one row. If there are as many rows as
    values, each value has given exactly one.
    """
    texts = pc.ascii_trim(values.fill_null(b"{}").cast(pa.string()), " \t\r\n")
    if not pc.all(pc.and_(pc.starts_with(texts, "{"), pc.ends_with(texts, "}"))).as_py():
        raise pa.ArrowInvalid("a value is not an object")
    json_lines_buffer = pc.binary_join(pa.ListArray.from_arrays([0, len(texts)], texts), "\n")[
        0
    ].as_buffer()
    table = pyarrow.json.read_json(
        pa.BufferReader(json_lines_buffer),
        pyarrow.json.ReadOptions(use_threads=False, block_size=len(json_lines_buffer) + 1),
        pyarrow.json.ParseOptions(explicit_schema=schema, unexpected_field_behavior=other_fields),
    )
    if len(table) != len(values):
        raise pa.ArrowInvalid("a value is several objects")
    return table
