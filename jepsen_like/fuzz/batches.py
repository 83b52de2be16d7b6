"""This target fuzzes batches on their way from a producer to readers, and a status's details.

Every reader must be able to read whatever the leader accepts. Checksums and sizes are usually
recomputed after a mutation, because otherwise no input would get past them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from random import Random
from typing import Final, TypeVar
from unittest.mock import patch

import google_crc32c

from jepsen_like.fuzz.mutations import mutate_bytes, mutate_fields, mutate_message, mutate_text
from jepsen_like.fuzz.runner import Check
from replication.errors import LogCorrupt
from replication.types import GroupCreation, GroupId, Membership, ReplicaId
from replication.v1 import membership_pb2
from streamlog.client import compiled
from streamlog.client.consume.columns import decode_columns
from streamlog.client.consume.decoding import (
    compression_codec_of,
    decode_records,
    decompress_records,
)
from streamlog.client.errors import DataCorrupt
from streamlog.model import batch as layout
from streamlog.model import status_details
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.record_set import new_compressor, new_decompressor
from streamlog.protocols.native.records.record_runs import RecordRunReader
from streamlog.storage.entry_codec import BatchEntryCodec
from streamlog.storage.validation import BatchValidator
from streamlog.v1.batch_pb2 import CONTROL_TYPE_MEMBERSHIP, BatchSet, ControlRecord, RecordBatch
from streamlog.v1.record_pb2 import Header, RecordSet
from streamlog.v1.record_service_pb2 import SubscribeResponse

T = TypeVar("T")
_GROUP: Final = GroupCreation(GroupId(1), Membership(()), ReplicaId(1), "partition", topic_id=1)
_COMPRESSOR, _DECOMPRESSOR = new_compressor(), new_decompressor()
_VALIDATOR, _ENTRIES = BatchValidator(), BatchEntryCodec()


def prepare() -> Check:
    """Return the check. Decompression bombs are rare, as each costs as much as a thousand inputs."""
    checks: list[Check] = [partial(_produced, asyncio.new_event_loop()), _stored, _status, _bomb]
    return lambda rng: rng.choices(checks, (3_000, 1_500, 500, 1))[0](rng)


def mutated_batch(rng: Random) -> RecordBatch:
    """Return a batch whose records, compressed bytes or header are mutated."""
    records = RecordSet()
    for delta in range(rng.choice((1, 2, 3, 9, 28))):
        records.records.add(
            key=rng.choice((None, b"", b"key")),
            value=rng.choice((None, b"value" * 30, rng.randbytes(5))),
            headers=[Header(name="né", value=b"1"), Header(name="null")][: rng.randrange(3)],
            offset_delta=delta,
            timestamp_delta_ms=delta,
        )
    part = rng.choice(("records", "records", "payload", "header"))
    plain = mutate_message(rng, records) if part == "records" else records.SerializeToString()
    batch = _batch(plain, len(records.records), rng.choice((layout.CODEC_NONE, layout.CODEC_ZSTD)))
    if part == "payload":
        batch.payload = mutate_bytes(rng, batch.payload)
    elif part == "header":
        batch.format_and_flags |= rng.choice((0, layout.HAS_PRODUCER, 1 << rng.randrange(20)))
        mutate_fields(rng, batch)
    if rng.random() < 0.95:
        batch.payload_crc32c = layout.payload_crc32c(batch, batch.payload)
    return batch


def _batch(plain: bytes, count: int, codec: int) -> RecordBatch:
    batch = RecordBatch(
        format_and_flags=layout.FORMAT_VERSION | codec << layout.CODEC_SHIFT,
        record_count=count,
        last_offset_delta=count - 1,
        first_timestamp_ms=1_000,
        max_timestamp_ms=1_000 + count,
        uncompressed_bytes=len(plain),
        payload=_COMPRESSOR.compress(plain) if codec == layout.CODEC_ZSTD else plain,
    )
    batch.payload_crc32c = layout.payload_crc32c(batch, batch.payload)
    return batch


def _validated(batch: RecordBatch) -> layout.BatchDraft | None:
    try:
        return _VALIDATOR.validate(batch, topic_id=1, max_batch_bytes=1 << 20)
    except StreamlogError:
        return None


def _produced(loop: asyncio.AbstractEventLoop, rng: Random) -> str:
    batch = mutated_batch(rng)
    records = _with_both_codecs(lambda: decode_records(batch, "topic", 0, _DECOMPRESSOR))
    _with_both_codecs(lambda: decode_columns(batch, "topic", _DECOMPRESSOR))
    draft = _validated(batch)
    if draft is None:
        return "batch refused"
    assert len(records or ()) == batch.record_count, batch
    (fetched,) = BatchSet.FromString(draft.frame(batch.base_offset, 1)).batches
    assert decode_records(fetched, "topic", 0, _DECOMPRESSOR) == records, batch
    plain = decompress_records(batch, "topic", _DECOMPRESSOR)
    subscribed = SubscribeResponse.FromString(plain)
    assert [field.name for field, _ in subscribed.ListFields()] == ["records"], batch
    runs = RecordRunReader(
        batch.payload, compression_codec_of(batch), len(plain), rng.randint(16, 400)
    )
    assert (loop.run_until_complete(_joined(runs)), runs.records_read) == (
        plain,
        batch.record_count,
    )
    return "batch accepted"


async def _joined(runs: RecordRunReader) -> bytes:
    parts = []
    while run := runs.peek_run(layout.RECORDS_PER_BATCH_MAX):
        parts += [part async for part in runs.read_run(run)]
    return b"".join(parts)


def _with_both_codecs(decode: Callable[[], T]) -> T | None:
    """Decode with the compiled and the Python codec, which must agree. Return None if both refuse."""
    results: list[T | None] = []
    for codec in (compiled.codec, None):
        with patch.object(compiled, "codec", codec):
            try:
                results.append(decode())
            except DataCorrupt:
                results.append(None)
    assert results[0] == results[1], results
    return results[0]


def _bomb(rng: Random) -> str:
    """Validate a batch with up to 64 MiB of one short field, between or within its records."""
    field = bytes([rng.choice(b"\x0a\x1a\x12\x20\x7a"), 0])
    count = rng.choice((1, 64, layout.RECORDS_PER_BATCH_MAX))
    part = field * ((layout.PAYLOAD_BYTES_MAX >> rng.randrange(8)) // count // 2 - 3)
    if rng.random() < 0.7:
        part = b"\x0a" + layout.padded_varint(len(part)).to_bytes(4, "little") + part
    _validated(_batch(part * count, count, layout.CODEC_ZSTD))
    return "bomb survived"


def _stored(rng: Random) -> str:
    """Decode two mutated frames, as a follower receives them."""
    members = membership_pb2.Membership(voters=[membership_pb2.Replica(replica_id=1, node_id=1)])
    control = ControlRecord(type=CONTROL_TYPE_MEMBERSHIP, body=mutate_message(rng, members))
    first = layout.draft_of_payload(
        rng.choice((control.SerializeToString(), mutate_message(rng, control))),
        topic_id=1,
        partition=0,
        record_count=1,
        timestamp_ms=0,
        flags=layout.CONTROL,
    ).frame(7, 1)
    sound = _ENTRIES.records(_GROUP, [b"value"] * rng.choice((1, 30)), 0).frame(8, 1)
    second = mutate_bytes(rng, sound)
    if repaired := rng.random() < 0.8:
        checked = second[layout.CRC_COVERAGE_START :]
        length = layout.padded_varint(len(checked) + 5).to_bytes(4, "little")
        checksum = google_crc32c.value(checked).to_bytes(4, "little")
        second = b"\x0a" + length + b"\x0d" + checksum + checked
    try:
        _, parts = _ENTRIES.split(_GROUP, first + second)
        assert b"".join(parts) == first + second, second
        assert repaired or second in {sound, b""}, second
        _ENTRIES.values(first + second)
    except LogCorrupt:
        return "frame refused"
    return "frame accepted"


def _status(rng: Random) -> str:
    reason, text = rng.choice(list(Reason)), mutate_text(rng, "no such topic")
    retry_after_ms = rng.randrange(5_000)
    encoded = status_details.encode(reason, text, {"topic": text}, retry_after_ms)
    assert len(encoded) <= status_details.BYTES_MAX, text
    details = status_details.decode(encoded)
    assert details is not None, text
    assert (details.reason, details.retry_after_ms) == (reason.name, retry_after_ms), text
    assert text.startswith(details.message.removesuffix(status_details.TRUNCATION_MARK)), text
    changed = status_details.decode(mutate_bytes(rng, encoded))
    return "status refused" if changed is None else "status accepted"
