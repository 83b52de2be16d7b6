"""Decodes record values that have a schema in the schema registry into typed Arrow columns.

The records that are read together may have several schemas, and plain JSON objects between them. A
first pass finds the Arrow type that covers them all. The resulting `pyarrow.Schema` has the key
REGISTRY_MARK_KEY in its metadata. A later read that gets this schema as its `values` argument, even
in another process, therefore looks for registered schemas too.

Each batch takes three steps: `find_schema_ids` in a thread, `load_schemas` on the event loop, and
then `infer_type` or `RegisteredValueDecoder.decode` in a thread. The modules that need the extra
`schemas` are imported only once a schema has been found.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from streamlog.client.arrow import json_types, json_values
from streamlog.client.arrow.fitting import ValueConverter, converter_for
from streamlog.client.arrow.json_values import ProblemsByRow
from streamlog.client.arrow.protobuf_values import Conversion
from streamlog.client.arrow.widening import common_type, field_count
from streamlog.client.errors import PermissionDenied, SchemaRejected, SchemaUnknown
from streamlog.client.log import LOG
from streamlog.client.schemas.cache import RegistryAbsent, SchemaCache
from streamlog.schemas import InvalidPayload, Schema, SchemaType, split_header
from streamlog.schemas.errors import format_field_path
from streamlog.schemas.header import HEADER_BYTES

FAILED_LOOKUPS_MAX: Final = 100
"""The most failed lookups in the schema registry for one batch of records.

After that, the batch's remaining schema ids are not looked up, unless they are cached.
"""
REGISTRY_MARK_KEY: Final = b"streamlog.values"
"""The metadata key that marks an Arrow schema as describing values with registered schemas."""
ONLY_SCHEMAS, ALSO_JSON = b"schema", b"schema,json"
"""The values of REGISTRY_MARK_KEY in the metadata of an inferred Arrow schema.

ONLY_SCHEMAS means that all its fields come from registered schemas. ALSO_JSON means that plain JSON
values contributed fields too.
"""

SchemasById = Mapping[int, Schema | str]
"""Each schema id's schema, or the problem to report for the values that carry that id.

A value with any other id is treated as having no schema header.
"""


def registry_metadata_of(values: object) -> bytes | None:
    """Return the metadata entry that marks an Arrow schema as inferred from registered schemas.

    Return None if `values` has no such entry, or is not an Arrow schema.
    """
    return (values.metadata or {}).get(REGISTRY_MARK_KEY) if isinstance(values, pa.Schema) else None


def find_schema_ids(values: pa.BinaryArray) -> list[int]:
    """Return the schema registry ids with which these record values begin, in ascending order.

    A value that has no schema may begin with bytes that look like an id, and is included too.
    """
    values_with_header = values.filter(pc.starts_with(values, "\0"))
    headers = pc.unique(pc.binary_slice(values_with_header, 0, HEADER_BYTES)).to_pylist()
    return sorted(
        parsed_header[0]
        for parsed_header in map(split_header, headers)
        if parsed_header and parsed_header[0]
    )


async def load_schemas(cache: SchemaCache, ids: list[int]) -> SchemasById:
    """Fetch schemas from the registry by id. An id that is unusable maps to a text that says why.

    Raises ClientError if the registry does not answer. An outage must fail the whole read, because with
    `keep_invalid` good records would otherwise become rows without fields.
    """
    schemas: dict[int, Schema | str] = {}
    failed_lookup_count = 0
    for schema_id in ids:
        problem = "which was not looked up, because too many other ids are unknown"
        try:
            if failed_lookup_count < FAILED_LOOKUPS_MAX or cache.has(schema_id):
                schemas[schema_id] = await cache.get(schema_id)
                continue
        except RegistryAbsent:
            return {}
        except SchemaUnknown:
            problem = "which the registry does not have"
        except PermissionDenied as error:
            problem = f"which you may not read ({error.message})"
        except SchemaRejected as error:
            problem = f"which cannot be parsed ({error.message})"
        failed_lookup_count += 1
        schemas[schema_id] = f"begins with the id of schema {schema_id}, {problem}"
    return schemas


@dataclass(slots=True)
class _PayloadsOfSchema:
    """The payloads in a batch that share one registered schema and, in Protobuf, one message type."""

    schema_id: int
    schema: Schema
    structure: Any
    payloads: dict[int, bytes] = field(default_factory=dict)
    """The record values without their schema headers, by their row index in the Arrow batch."""


def infer_type(
    values: pa.BinaryArray, schemas: SchemasById, known: pa.StructType
) -> tuple[list[pa.StructType], pa.StructType, ProblemsByRow]:
    """Infer the Arrow types of a batch of record values that may have registered schemas.

    Return three things: the type of each registered schema in use, the struct type `known` widened to
    store the plain JSON values, and the problem of each invalid row. Raises ValueError for too many
    fields.
    """
    groups, plain_values_by_row, problems_by_row = _group_by_schema(values, schemas)
    plain_values = pa.array(map(plain_values_by_row.get, range(len(values))), pa.binary())
    known, json_problems_by_row = json_values.infer_type(plain_values, known)
    return (
        [_as_row_type(_arrow_type_and_converter(group)[0]) for group in groups],
        known,
        problems_by_row | json_problems_by_row,
    )


def widen_struct(known: pa.StructType, found: pa.StructType) -> pa.StructType:
    """Return an Arrow struct type that can store the values of both `known` and `found`.

    Raises TooManyFields.
    """
    from streamlog.client.arrow.schema_types import FIELDS_MAX, TooManyFields

    if field_count(widened_type := common_type(known, found)) > FIELDS_MAX:
        raise TooManyFields
    return widened_type


def merge_into_arrow_schema(registered: pa.StructType, plain: pa.StructType) -> pa.Schema:
    """Merge the struct types of the registered schemas and of plain JSON values into one Arrow schema.

    The result has the metadata key `REGISTRY_MARK_KEY`, so that its users look up registered schemas.
    """
    metadata_value = ALSO_JSON if plain.num_fields else ONLY_SCHEMAS
    return json_types.to_storable_schema(widen_struct(registered, plain)).with_metadata(
        {REGISTRY_MARK_KEY: metadata_value}
    )


class RegisteredValueDecoder:
    """Decodes record values into Arrow columns, using each value's schema from the schema registry.

    The constructor raises ValueError if a column has an unsupported type.
    """

    def __init__(self, schema: pa.Schema) -> None:
        self.schema = pa.schema([field.with_nullable(True) for field in schema])
        self._row_type = pa.struct(self.schema)
        self._value_to_row = converter_for(self._row_type)
        self._convert_plain_json = converter_for(self._row_type, is_plain_json=True)
        self._warned_of_dropped_field = False

    def decode(
        self, values: pa.BinaryArray, schemas: SchemasById
    ) -> tuple[list[pa.Array], ProblemsByRow]:
        """Decode record values into one Arrow array per field, and also return each bad row's problem.

        A null or invalid value gives a null in every array.
        """
        payload_groups, plain_values_by_row, problems_by_row = _group_by_schema(values, schemas)
        rows: list[object] = [None] * len(values)
        for payload_group in payload_groups:
            schema_arrow_type, convert = _arrow_type_and_converter(payload_group)
            is_struct_with_fields = _as_row_type(schema_arrow_type) == schema_arrow_type
            decoded_rows = _decode_payloads(
                payload_group,
                self._warn_on_dropped_fields(payload_group, schema_arrow_type, convert),
                problems_by_row,
            )
            if payload_group.schema.schema_type == SchemaType.PROTOBUF:
                if schema_arrow_type == self._row_type:
                    for row, value in decoded_rows:
                        rows[row] = value
                    continue
                messages_by_row = dict(
                    decoded_rows
                )  # Arrow turns them into the values that `converter_for` takes.
                decoded_rows = zip(
                    messages_by_row,
                    pa.array(messages_by_row.values(), schema_arrow_type).to_pylist(),
                    strict=True,
                )
            for row, value in decoded_rows:
                rows[row] = _convert_or_mark_invalid(
                    self._value_to_row,
                    value if is_struct_with_fields else {"value": value},
                    row,
                    problems_by_row,
                )
        for row, plain_value in plain_values_by_row.items():
            try:
                rows[row] = _convert_or_mark_invalid(
                    self._convert_plain_json, json_types.load(plain_value), row, problems_by_row
                )
            except (ValueError, RecursionError) as error:
                problems_by_row[row] = (
                    f"has no registered schema, and is not a JSON object ({error})"
                )
        return pa.array(rows, self._row_type).flatten(), problems_by_row

    def _warn_on_dropped_fields(
        self,
        payload_group: _PayloadsOfSchema,
        schema_arrow_type: pa.DataType,
        convert: ValueConverter,
    ) -> ValueConverter:
        """Wrap `convert` so that it logs one warning if a value has a field that would be dropped.

        Such a field has no column, and is not declared in the value's registered schema either. `schema_arrow_type` is
        the Arrow type of that schema.
        """
        schema_type = payload_group.schema.schema_type
        if self._warned_of_dropped_field or schema_type == SchemaType.AVRO:
            return convert
        # A declared field is never reported, because the caller may have chosen fewer columns.
        known_row_type = common_type(self._row_type, _as_row_type(schema_arrow_type))
        known_value_type = (
            known_row_type
            if _as_row_type(schema_arrow_type) == schema_arrow_type
            else known_row_type.field("value").type
        )

        def watch(value: Any) -> object:
            converted_value = convert(value)
            dropped_field = ""
            if schema_type == SchemaType.PROTOBUF:
                size_bytes = value.ByteSize()
                value.DiscardUnknownFields()
                if value.ByteSize() != size_bytes:
                    dropped_field = "an unknown Protobuf field"
            elif path := _find_dropped_property(value, known_value_type):
                dropped_field = f"the property {format_field_path(path)!r}"
            if dropped_field and not self._warned_of_dropped_field:
                self._warned_of_dropped_field = True
                LOG.warning(
                    "field_left_out",
                    extra={"schema_id": payload_group.schema_id, "what": dropped_field},
                )
            return converted_value

        return watch


def _find_dropped_property(value: Any, arrow_type: pa.DataType) -> tuple[str | int, ...]:
    """Return the path of the first property in a JSON value that the Arrow type lacks, or `()`."""
    child_entries: Iterable[tuple[str | int, Any]]
    if type(value) is dict and (pa.types.is_struct(arrow_type) or pa.types.is_map(arrow_type)):
        child_entries = value.items()
    elif type(value) is list and pa.types.is_list(arrow_type):
        child_entries = enumerate(value)
    else:
        return ()
    is_struct = pa.types.is_struct(arrow_type)
    if is_struct and not arrow_type.num_fields:
        return ()  # Such a value is stored as JSON text.
    for path_element, child_value in child_entries:
        # Arrow refuses to look up half of a surrogate pair, which JSON allows in a name.
        if (
            is_struct
            and arrow_type.get_field_index(str(path_element).encode(errors="surrogatepass")) < 0
        ):
            return (path_element,)
        if type(child_value) in (dict, list):
            child_type = (
                arrow_type.field(path_element).type if is_struct else _item_type(arrow_type)
            )
            if path := _find_dropped_property(child_value, child_type):
                return (path_element, *path)
    return ()


def _item_type(container_type: pa.DataType) -> pa.DataType:
    return (
        container_type.item_type if pa.types.is_map(container_type) else container_type.value_type
    )


def _group_by_schema(
    values: pa.BinaryArray, schemas: SchemasById
) -> tuple[list[_PayloadsOfSchema], dict[int, bytes], ProblemsByRow]:
    """Sort a batch's record values by the schema id in their headers.

    Return the payloads of each schema in ascending order of id, the values without a schema by row, and
    the problem of each invalid row.
    """
    if any(isinstance(schema, Schema) for schema in schemas.values()):
        from streamlog.schemas.structure import structure_of

    payload_groups: dict[tuple[int, object], _PayloadsOfSchema] = {}
    plain_values_by_row: dict[int, bytes] = {}
    problems_by_row: ProblemsByRow = {}
    for row, value in enumerate(values.to_pylist()):
        if value is None:
            continue
        schema_id, payload = split_header(value) or (0, b"")
        if (schema := schemas.get(schema_id)) is None:
            plain_values_by_row[row] = value
        elif isinstance(schema, str):
            problems_by_row[row] = schema
        else:
            try:
                schema_id_and_structure = schema_id, structure_of(schema, payload)
            except InvalidPayload as error:
                problems_by_row[row] = _describe_schema_mismatch(schema_id, error)
                continue
            if schema_id_and_structure not in payload_groups:
                payload_groups[schema_id_and_structure] = _PayloadsOfSchema(
                    schema_id, schema, schema_id_and_structure[1]
                )
            payload_groups[schema_id_and_structure].payloads[row] = payload
    return (
        sorted(payload_groups.values(), key=lambda group: group.schema_id),
        plain_values_by_row,
        problems_by_row,
    )


def _arrow_type_and_converter(payload_group: _PayloadsOfSchema) -> Conversion:
    from streamlog.client.arrow.schema_types import derive_type_and_converter

    return derive_type_and_converter(payload_group.structure)


def _as_row_type(arrow_type: pa.DataType) -> pa.StructType:
    """Return a struct type that has fields as it is. Wrap any other type in a field named `value`."""
    return (
        arrow_type
        if pa.types.is_struct(arrow_type) and arrow_type.num_fields
        else pa.struct({"value": arrow_type})
    )


def _decode_payloads(
    payload_group: _PayloadsOfSchema, convert: ValueConverter, problems_by_row: ProblemsByRow
) -> Iterator[tuple[int, Any]]:
    from streamlog.schemas.structure import message_of

    schema = payload_group.schema
    is_protobuf = schema.schema_type == SchemaType.PROTOBUF
    for row, payload in payload_group.payloads.items():
        try:
            if is_protobuf:
                yield row, convert(message_of(schema, payload))
            else:
                yield row, convert(schema.decode(payload, native=True))
        except ValueError as error:
            problems_by_row[row] = _describe_schema_mismatch(payload_group.schema_id, error)


def _convert_or_mark_invalid(
    convert: ValueConverter, value: object, row: int, problems_by_row: ProblemsByRow
) -> object:
    try:
        return None if value is None else convert(value)
    except InvalidPayload as error:
        problems_by_row[row] = f"does not fit the columns ({_error_text_mid_sentence(error)})"
        return None


def _describe_schema_mismatch(schema_id: int, error: ValueError) -> str:
    return f"does not match schema {schema_id} ({_error_text_mid_sentence(error)})"


def _error_text_mid_sentence(error: ValueError) -> str:
    text = str(error).removesuffix(".")
    return text[:1].lower() + text[1:]
