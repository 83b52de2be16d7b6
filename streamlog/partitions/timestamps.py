"""Checks a batch against its topic's limits on timestamps, using only the batch header."""

from __future__ import annotations

from streamlog.model.batch import BatchDraft
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.topic import UNLIMITED, TopicConfig


def check_timestamps(draft: BatchDraft, config: TopicConfig, now_ms: int) -> None:
    """Raise INVALID_TIMESTAMP if the batch's newest record is too old or too far in the future.

    As in retention, only the newest record counts, so no record is refused because of older records
    in its batch.
    """
    ahead_ms = draft.max_timestamp_ms - now_ms
    before_ms = config.message_timestamp_before_max_ms
    after_ms = config.message_timestamp_after_max_ms
    if before_ms != UNLIMITED and -ahead_ms > before_ms:
        limit = f"at most {before_ms} ms before now (message.timestamp.before.max.ms)"
    elif after_ms != UNLIMITED and ahead_ms > after_ms:
        limit = f"at most {after_ms} ms after now (message.timestamp.after.max.ms)"
    else:
        return
    raise StreamlogError(
        Reason.INVALID_TIMESTAMP,
        f"the newest timestamp of the batch is {draft.max_timestamp_ms}, now is {now_ms}; it may be"
        f" {limit}",
        {"timestamp_ms": str(draft.max_timestamp_ms)},
    )
