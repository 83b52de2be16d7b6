"""Refuses records that break a topic's `key.schema.validation` or `value.schema.validation`.

A key or a value must start with the id of a schema that is a version of the subject `TOPIC-key` or
`TOPIC-value`. With the level "payload", the rest of its bytes must match that schema, too. Null keys
and values always pass, so that tombstones work.

Only the ids of small batches are examined on the event loop. Payloads are checked on the worker, one
slice at a time for the whole node, so producers take turns and the other threads stay free.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from contextlib import aclosing
from functools import partial
from typing import Final, Literal, NamedTuple, TypeVar

from replication.ports import ComputeWorker
from replication.tasks import TaskOwner
from streamlog.client import compiled
from streamlog.cluster.metadata.state import Topic
from streamlog.model.batch import KAFKA_FORMAT_VERSION, VERSION_MASK, BatchDraft
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.kafka_compression import decompress
from streamlog.model.kafka_records import kafka_to_native
from streamlog.model.record_set import decompress_payload, new_decompressor
from streamlog.model.subjects import ENTRY_OVERHEAD_BYTES
from streamlog.partitions.schema_rules import KeyAndValue
from streamlog.registry.lookup_cache import RegistryLookupCache
from streamlog.registry.lookups import SchemaWithReferences
from streamlog.registry.parsing import CachingSchemaParser
from streamlog.registry.service import SchemaService
from streamlog.schemas import InvalidPayload, Schema, split_header
from streamlog.schemas.header import HEADER_BYTES
from streamlog.v1.record_pb2 import RecordSet

ON_LOOP_RECORDS_MAX: Final = 200
ON_LOOP_BYTES_MAX: Final = 64 << 10
"""The largest batch, in bytes after decompression, whose schema ids are read on the event loop.

For such a batch, that costs less than passing the work to a thread.
"""
PAYLOAD_BYTES_PER_JOB: Final = 32 << 10
"""About how many bytes of keys or values one job on the worker validates against a schema.

That takes a few milliseconds, unless a single key or value is larger.
"""
PAYLOAD_OVERHEAD_BYTES: Final = 32
ID_CACHE_BYTES_MAX: Final = 8 << 20
BYTES_PER_CACHED_ID: Final = 100
SCHEMA_CACHE_BYTES_MAX: Final = 16 << 20

RecordPart = Literal["key", "value"]
ResultT = TypeVar("ResultT")


class _KeysOrValuesBySchemaId(NamedTuple):
    """The keys or the values of some records, grouped by the schema id that they start with."""

    part: RecordPart
    checks_payloads: bool
    records: Sequence[KeyAndValue]
    indexes: dict[int | None, list[int]]
    """The indexes of the records, by the schema id at the start of their key or value.

    The id is None for those that do not start with a schema id.
    """


class _Violation(NamedTuple):
    """One record's failure of schema validation: its index, whether key or value, and the problem."""

    index_: int
    part: RecordPart
    problem: str
    """The fault of the key or value, worded to follow "its key" or "its value" in the error message."""
    schema_id: int | None = None
    field: str = ""

    def error(self, topic: Topic, record_label: str, index: int | None = None) -> StreamlogError:
        return StreamlogError(
            Reason.SCHEMA_VIOLATION,
            f"topic {topic.name!r} refuses {record_label}, because its {self.part} {self.problem}",
            {"topic": topic.name, "subject": f"{topic.name}-{self.part}"}
            | ({} if self.schema_id is None else {"schema_id": str(self.schema_id)})
            | ({"field": self.field} if self.field else {})
            | ({} if index is None else {"record_index": str(index)}),
        )


class SchemaValidator:
    """Validates records against the schemas of their topic's subjects, on one node.

    It implements `streamlog.partitions.schema_rules.SchemaRules`.
    """

    def __init__(self, registry: SchemaService, worker: ComputeWorker, tasks: TaskOwner) -> None:
        self._worker = worker
        self._parser = CachingSchemaParser(worker, tasks)
        """The schema parser for validating records.

        It is separate from the registry's own parser, so that registrations never wait for producers.
        """
        self._ids_by_subject = RegistryLookupCache(
            registry.schema_ids_of,
            lambda ids: ENTRY_OVERHEAD_BYTES + BYTES_PER_CACHED_ID * len(ids),
            ID_CACHE_BYTES_MAX,
            tasks,
        )
        self._schemas_by_id = RegistryLookupCache(
            registry.fetch_with_references, _schema_cache_bytes, SCHEMA_CACHE_BYTES_MAX, tasks
        )

    async def check_batch(self, topic: Topic, draft: BatchDraft) -> None:
        """Raise StreamlogError if a record of the batch fails the topic's schema validation.

        The batch's structure must have been validated already.
        """
        is_small = (
            draft.record_count <= ON_LOOP_RECORDS_MAX
            and draft.uncompressed_bytes <= ON_LOOP_BYTES_MAX
        )
        chunks = _iterate_record_chunks(draft)
        chunk_start_index = 0
        while chunk_start_index < draft.record_count:
            key_and_value_groups = await self._run_on_loop_or_worker(
                lambda: _group_by_schema_id(topic, next(chunks)), on_loop=is_small
            )
            async with aclosing(self._find_violations(topic, key_and_value_groups)) as violations:
                async for violation in violations:
                    index = chunk_start_index + violation.index_
                    record_label = f"the record at index {index} of the batch"
                    raise violation.error(topic, record_label, index)
            chunk_start_index += len(key_and_value_groups[0].records)

    async def find_invalid_records(
        self, topic: Topic, records: Sequence[KeyAndValue], record_label: str = "the record"
    ) -> dict[int, StreamlogError]:
        """Return an error for each record that fails the topic's schema validation, by its index."""
        is_small = len(records) <= ON_LOOP_RECORDS_MAX
        key_and_value_groups = await self._run_on_loop_or_worker(
            partial(_group_by_schema_id, topic, records), on_loop=is_small
        )
        try:
            return {
                violation.index_: violation.error(topic, record_label)
                async for violation in self._find_violations(topic, key_and_value_groups)
            }
        except StreamlogError as error:
            return dict.fromkeys(range(len(records)), error)

    async def _run_on_loop_or_worker(
        self, work: Callable[[], ResultT], *, on_loop: bool
    ) -> ResultT:
        return work() if on_loop else await self._worker.run(work)

    async def _find_violations(
        self, topic: Topic, key_and_value_groups: list[_KeysOrValuesBySchemaId]
    ) -> AsyncGenerator[_Violation, None]:
        for keys_or_values in key_and_value_groups:
            part = keys_or_values.part
            subject = f"{topic.name}-{keys_or_values.part}"
            used_schema_ids = {
                schema_id for schema_id in keys_or_values.indexes if schema_id is not None
            }
            registered_ids = (
                await self._ids_by_subject.get(subject, used_schema_ids.issubset)
                if used_schema_ids
                else used_schema_ids
            )
            for schema_id, indexes in keys_or_values.indexes.items():
                if schema_id is None or schema_id not in registered_ids:
                    problem = _describe_unregistered_id(
                        subject, schema_id, has_versions=bool(registered_ids)
                    )
                    for index in indexes:
                        yield _Violation(index, part, problem, schema_id)
                elif keys_or_values.checks_payloads:
                    schema = await self._parser.parse(await self._schemas_by_id.get(schema_id))
                    remaining_indexes = indexes[::-1]
                    while remaining_indexes:
                        validate_payloads = partial(
                            _validate_next_payloads,
                            keys_or_values,
                            schema_id,
                            schema,
                            remaining_indexes,
                        )
                        for violation in await self._parser.run_on_worker(validate_payloads):
                            yield violation


def _iterate_record_chunks(draft: BatchDraft) -> Iterator[Sequence[KeyAndValue]]:
    """Yield the batch's records in chunks, since a batch in Kafka's format may have a million."""
    if draft.format_and_flags & VERSION_MASK != KAFKA_FORMAT_VERSION:
        uncompressed_payload = draft.payload
        if draft.codec:
            uncompressed_payload = decompress_payload(
                uncompressed_payload, draft.codec, draft.uncompressed_bytes, new_decompressor()
            )
        yield RecordSet.FromString(uncompressed_payload).records
        return
    uncompressed_payload = decompress(draft.payload, draft.codec)
    byte_position = 0
    while byte_position < len(uncompressed_payload):
        compiled_result = (
            compiled.codec.kafka_to_native(uncompressed_payload, byte_position)
            if compiled.codec
            else None
        )
        serialized_records, _, _, byte_position = compiled_result or kafka_to_native(
            uncompressed_payload, byte_position
        )
        yield RecordSet.FromString(serialized_records).records


def _group_by_schema_id(
    topic: Topic, records: Sequence[KeyAndValue]
) -> list[_KeysOrValuesBySchemaId]:
    """Group records by the schema id at the start of their keys, and likewise of their values.

    Keys or values that the topic does not validate are skipped.
    """
    key_and_value_groups = []
    config = topic.config
    validation_level_by_part: dict[RecordPart, str] = {
        "key": config.key_schema_validation,
        "value": config.value_schema_validation,
    }
    for part, level in validation_level_by_part.items():
        if level == "none":
            continue
        indexes_by_header: dict[bytes, list[int]] = {}
        for index, record in enumerate(records):
            if (schema_id_header := getattr(record, part)[:HEADER_BYTES]) or record.HasField(part):
                indexes_by_header.setdefault(schema_id_header, []).append(index)
        indexes_by_schema_id: dict[int | None, list[int]] = {}
        for schema_id_header, record_indexes in indexes_by_header.items():
            schema_id_and_rest = split_header(schema_id_header)
            indexes_by_schema_id.setdefault(
                None if schema_id_and_rest is None else schema_id_and_rest[0], []
            ).extend(record_indexes)
        key_and_value_groups.append(
            _KeysOrValuesBySchemaId(part, level == "payload", records, indexes_by_schema_id)
        )
    return key_and_value_groups


def _describe_unregistered_id(subject: str, schema_id: int | None, *, has_versions: bool) -> str:
    if schema_id is None:
        return (
            "does not start with a schema id; write it with a serializer that uses the schema"
            f" registry and the subject {subject!r}"
        )
    if not has_versions:
        return (
            f"has the schema id {schema_id}, and subject {subject!r} has no versions; register one"
        )
    return (
        f"has the schema id {schema_id}, which is not a version of subject {subject!r}, or a deleted"
        " one; register the schema in that subject"
    )


def _validate_next_payloads(
    keys_or_values: _KeysOrValuesBySchemaId,
    schema_id: int,
    schema: Schema,
    remaining_indexes: list[int],
) -> list[_Violation]:
    """Validate some of the remaining records against a schema, and return the violations.

    Record indexes are popped from `remaining_indexes` until about PAYLOAD_BYTES_PER_JOB have been checked.
    """
    violations = []
    room_bytes = PAYLOAD_BYTES_PER_JOB
    while remaining_indexes and room_bytes > 0:
        payload = getattr(
            keys_or_values.records[index := remaining_indexes.pop()], keys_or_values.part
        )[HEADER_BYTES:]
        room_bytes -= len(payload) + PAYLOAD_OVERHEAD_BYTES
        try:
            schema.validate(payload)
        except InvalidPayload as error:
            location = f"the field {error.field!r}" if error.path else "the payload"
            problem = (
                f"does not match the schema with the id {schema_id}: {location} {error.problem}"
            )
            violations.append(
                _Violation(index, keys_or_values.part, problem, schema_id, error.field)
            )
    return violations


def _schema_cache_bytes(source: SchemaWithReferences) -> int:
    contents = (source.content, *(content for _, content in source.referenced))
    return sum(ENTRY_OVERHEAD_BYTES + content.size_bytes() for content in contents)
