"""`BatchEntryCodec.split` reports where a corrupt frame begins."""

from types import SimpleNamespace
from typing import Any

import pytest

from replication.errors import LogCorrupt
from streamlog.storage.entry_codec import BatchEntryCodec

GROUP: Any = SimpleNamespace(kind="partition", group_id=9, topic_id=7, partition=3, slot_bits=0)


@pytest.mark.parametrize("problem", ["CRC32C", "the buffer ends"])
def test_a_corrupt_frame_is_reported_at_its_first_byte(problem):
    codec = BatchEntryCodec()
    first, second = (codec.records(GROUP, [b"value"], 1).frame(base, 1) for base in (0, 1))
    damaged = second[:-1] + (bytes([second[-1] ^ 1]) if problem == "CRC32C" else b"")
    with pytest.raises(LogCorrupt, match=f"byte {len(first)} of a run.*{problem}"):
        codec.split(GROUP, first + damaged)
