"""A read of whole index ranges walks no more frames than it needs to find its first one."""

import google_crc32c
import pytest

from streamlog.model.batch import CorruptFrame, draft_of_payload, read_size_and_positions
from streamlog.storage.segments import segment_read
from streamlog.storage.segments.segment_read import ReadPlan, extract_frames

SLOT_BITS = 4
DRAFT = draft_of_payload(b"x", topic_id=1, partition=0, record_count=1, timestamp_ms=0)
FRAMES = [DRAFT.frame(offset << SLOT_BITS, 1, slot_bits=SLOT_BITS) for offset in range(50)]
DATA, END = b"".join(FRAMES), len(FRAMES) << SLOT_BITS
PLAN = ReadPlan(0, len(DATA), ((len(DATA), google_crc32c.value(DATA)),), 0, END)


def read(start):
    return extract_frames(PLAN, DATA, start, END, len(DATA), lambda *_: None)


@pytest.mark.parametrize("offset", [0, 3, 49])
def test_a_reader_with_dense_offsets_walks_only_to_its_first_frame(monkeypatch, offset):
    """Such a reader names the last position of its offset, which is never that of a range."""
    walked = []

    def counting(data, at):
        walked.append(at)
        return read_size_and_positions(data, at)

    monkeypatch.setattr(segment_read, "read_size_and_positions", counting)
    assert read((offset + 1 << SLOT_BITS) - 1) == b"".join(FRAMES[offset:])
    assert len(walked) == offset + 1


def test_a_start_beyond_the_frames_is_damage():
    with pytest.raises(CorruptFrame, match="no frame holds"):
        read(END)
