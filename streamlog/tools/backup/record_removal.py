"""Removes records from saved frames, with the code of the cleaner. It does no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise

from replication.types import GroupId, Offset
from streamlog.backup.frames import OFFSET_MAX
from streamlog.backup.v1 import state_pb2
from streamlog.backup.v1.manifest_pb2 import Manifest
from streamlog.model.batch import iterate_frames, read_header
from streamlog.storage.history.rewriter import Rewriter
from streamlog.storage.history.sieve import BYTES_PER_CALL, Rules
from streamlog.storage.segments.orders import Erasure
from streamlog.storage.segments.segment_file import SegmentIdentity

Erasures = Sequence[tuple[Offset, Erasure]]
"""The requests to erase the records of certain keys, each with the offset below which it applies."""


def erasures_for(
    recorded_erasures: Iterable[state_pb2.Erasure],
    manifest: Manifest,
    topic: state_pb2.Topic,
    partition: int,
) -> Erasures:
    """Return the key erasures to apply to a backed-up partition, each with its end offset.

    `recorded_erasures` has the erasures of every topic that has had this topic's saved name or its new
    name. An erasure from a different topic of that name applies too if it was ordered after the backup,
    since that topic may be a restored copy.
    """
    applicable_erasures = []
    for erasure in recorded_erasures:
        if partition in erasure.before_offsets:
            if (erasure.cluster_id, erasure.topic_id) == (manifest.cluster_id, topic.topic_id):
                end_offset = erasure.before_offsets[partition]
            else:
                end_offset = OFFSET_MAX if erasure.ordered_at_ms >= manifest.taken_at_ms else 0
            applicable_erasures.append(
                (Offset(end_offset), Erasure(erasure.salt, frozenset(erasure.digests)))
            )
    return applicable_erasures


def remove_records(
    frames: bytes, start: int, end: int, erasures: Erasures = ()
) -> tuple[bytes, int]:
    """Remove records with erased keys, and records below offset `start`, from encoded batches.

    Return the remaining batches, which begin exactly at `start`, and the number of removed records. `end`
    is the end offset of `frames`.
    """
    digests_by_end_and_salt: dict[tuple[int, bytes], set[bytes]] = {}
    for erasure_end_offset, erasure in erasures:
        if erasure_end_offset > start:
            digests_by_end_and_salt.setdefault(
                (min(erasure_end_offset, end), erasure.salt), set()
            ).update(erasure.digests)
    merged_erasures = (
        (Offset(erasure_end_offset), Erasure(salt, frozenset(key_digests)))
        for (erasure_end_offset, salt), key_digests in digests_by_end_and_salt.items()
    )
    removal_rules = Rules(Offset(start), erasures=tuple(merged_erasures))
    first_header = read_header(frames)
    if first_header.base_offset == start and (
        not digests_by_end_and_salt
        or all(
            removal_rules.end_if_all_kept(frame_group)
            for frame_group in _split_for_cleaner(frames, start)
        )
    ):
        return frames, 0
    identity = SegmentIdentity(
        cluster_id=0,
        topic_id=first_header.topic_id,
        partition=first_header.partition,
        group_id=GroupId(0),
    )
    rewriter = Rewriter(removal_rules, identity, Offset(start), 0)
    remaining_frames = (
        b"".join(map(rewriter.feed, _split_for_cleaner(frames, start))) + rewriter.finish()
    )
    return remaining_frames, rewriter.removed_record_count


def _split_for_cleaner(frames: bytes, start: int) -> Iterator[bytes]:
    """Split the encoded batches from offset `start` on into pieces of about BYTES_PER_CALL uncompressed.

    The log cleaner's functions take that much in one call.
    """
    split_positions = []
    size_bytes = BYTES_PER_CALL
    for byte_position, header in iterate_frames(frames):
        if header.end_offset > start:
            if size_bytes >= BYTES_PER_CALL:
                split_positions.append(byte_position)
                size_bytes = 0
            size_bytes += header.uncompressed_bytes
    return (frames[begin:end] for begin, end in pairwise([*split_positions, len(frames)]))
