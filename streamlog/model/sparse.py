"""Says which offsets the records of a stored batch have.

A batch is *sparse* if it has fewer records than offsets. An offset without a record is a *hole*. A
sparse batch may begin or end with holes, and it may have no record at all. Producers cannot send
one. docs/internals/formats.md specifies the format.

The records of any other batch are numbered by their place in it, because a leader validates only
the first and the last `offset_delta` that a native producer sends.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import Protocol

from streamlog.model.batch import ProducerFields
from streamlog.model.record_set import MalformedPayload


class RecordWithOffsetDelta(Protocol):
    """The interface of a native or Kafka record that has an `offset_delta` within its batch."""

    @property
    def offset_delta(self) -> int: ...


def is_sparse(header: ProducerFields) -> bool:
    """Return whether some of the batch's offsets have no record."""
    return header.record_count <= header.last_offset_delta


def offset_deltas(
    header: ProducerFields, records: Iterable[RecordWithOffsetDelta]
) -> Sequence[int]:
    """Return each record's distance from the batch's base offset, in ascending order.

    `records` is read only if the batch has gaps in its offsets. Raises MalformedPayload if the records
    then contradict the header or are out of order.
    """
    if not is_sparse(header):
        return range(header.record_count)
    deltas = [record.offset_delta for record in records]
    if len(deltas) != header.record_count:
        raise MalformedPayload(
            f"the batch says {header.record_count} records, and has {len(deltas)}"
        )
    if any(
        previous_delta >= delta
        for previous_delta, delta in pairwise([-1, *deltas, header.last_offset_delta + 1])
    ):
        raise MalformedPayload(
            f"the offset deltas must ascend, and lie between 0 and {header.last_offset_delta}"
        )
    return deltas


def end_of_consecutive_run(deltas: Sequence[int], start_index: int) -> int:
    """Return the index of the first offset delta after `start_index` that follows a gap, or the list's end."""
    holes_before_start = deltas[start_index] - start_index
    return bisect_right(
        range(len(deltas)), holes_before_start, start_index, key=lambda index: deltas[index] - index
    )
