"""A topic may refuse batches that are too old, or from the future."""

from __future__ import annotations

import pytest

from streamlog.model.batch import BatchDraft
from streamlog.model.errors import StreamlogError
from streamlog.model.settings.topic import TopicConfig
from streamlog.partitions.timestamps import check_timestamps

NOW_MS = 1_767_225_600_000
LIMITS = TopicConfig(message_timestamp_before_max_ms=1_000, message_timestamp_after_max_ms=500)


def draft(max_timestamp_ms: int) -> BatchDraft:
    """Of two records; the first is very old."""
    return BatchDraft(7, 0, 1, 1, 2, 0, max_timestamp_ms, 10, b"", 0)


@pytest.mark.parametrize("ahead_ms", [-1_000, 0, 500])
def test_what_is_in_the_range_is_taken(ahead_ms: int) -> None:
    """By the newest record: no other one is refused for its neighbours' sake."""
    check_timestamps(draft(NOW_MS + ahead_ms), LIMITS, NOW_MS)


@pytest.mark.parametrize(
    ("ahead_ms", "words"),
    [
        (-1_001, r"it may be at most 1000 ms before now \(message.timestamp.before.max.ms\)"),
        (501, r"it may be at most 500 ms after now \(message.timestamp.after.max.ms\)"),
    ],
)
def test_what_is_out_of_the_range_is_refused(ahead_ms: int, words: str) -> None:
    """And a topic without limits takes it."""
    with pytest.raises(StreamlogError, match=words) as caught:
        check_timestamps(draft(NOW_MS + ahead_ms), LIMITS, NOW_MS)
    assert not caught.value.reason.info.retriable
    check_timestamps(draft(NOW_MS + ahead_ms), TopicConfig(), NOW_MS)
