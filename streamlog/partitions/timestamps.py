"""Whether a topic takes records of a time; judged by what a batch says of itself, never by record."""

from __future__ import annotations

from streamlog.model.batch import BatchDraft
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.topic import UNLIMITED, TopicConfig


def check_timestamps(draft: BatchDraft, config: TopicConfig, now_ms: int) -> None:
    """Raises INVALID_TIMESTAMP.

    Retention goes by a batch's newest record, and so does its age here: none is refused for its
    neighbours' sake.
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
        f"the newest timestamp of the batch is {draft.max_timestamp_ms}, now is {now_ms}; allowed is"
        f" {limit}",
        {"timestamp_ms": str(draft.max_timestamp_ms)},
    )
