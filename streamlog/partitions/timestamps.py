"""Chooses a batch's append time, and checks a batch's header against the limits on timestamps."""

from __future__ import annotations

from typing import Final

from streamlog.model.batch import BatchDraft
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.topic import UNLIMITED, TopicConfig
from streamlog.storage.segments.segment_log import SegmentLog

AHEAD_MS_MAX: Final = 24 * 3_600_000
"""How far in the future a log's last timestamp may be and still raise the next append time.

A timestamp that is further ahead is ignored. Otherwise one wrong date could freeze the partition's
append time for years.
"""


class AppendClock:
    """Chooses the append timestamps of one partition's batches, so that they do not decrease.

    The ids of Redis stream entries depend on that.
    """

    __slots__ = ("_last_ms", "_term")

    def __init__(self) -> None:
        self._term = -1
        self._last_ms = 0

    def time_ms(self, log: SegmentLog, term: int, now_ms: int) -> int:
        """Return the append time for the next batch, which is the later of `now_ms` and the last one.

        The last append time is ignored if it is more than AHEAD_MS_MAX ahead. In a new `term`, it is
        first looked up in the log.
        """
        if term != self._term:
            # The producers' last batches are known even if their records have been deleted.
            times_ms = [
                producer.batches[-1].max_timestamp_ms for producer in log.state.producers().values()
            ]
            times_ms += [segment.max_timestamp_ms or 0 for segment in log.segments[-2:]]
            self._last_ms = max(
                time_ms
                for time_ms in (0, self._last_ms, *times_ms)
                if time_ms <= now_ms + AHEAD_MS_MAX
            )
            self._term = term if log.state.exact else -1
        if not now_ms < self._last_ms <= now_ms + AHEAD_MS_MAX:
            self._last_ms = now_ms
        return self._last_ms


def check_timestamps(draft: BatchDraft, config: TopicConfig, now_ms: int) -> None:
    """Raise INVALID_TIMESTAMP if the batch's newest record is too old or too far in the future.

    As in retention, only the newest record counts, so no record is refused because of older records
    in its batch.
    """
    ahead_ms = draft.max_timestamp_ms - now_ms
    max_age_ms = config.message_timestamp_before_max_ms
    max_ahead_ms = config.message_timestamp_after_max_ms
    if max_age_ms != UNLIMITED and -ahead_ms > max_age_ms:
        limit_description = f"at most {max_age_ms} ms before now (message.timestamp.before.max.ms)"
    elif max_ahead_ms != UNLIMITED and ahead_ms > max_ahead_ms:
        limit_description = f"at most {max_ahead_ms} ms after now (message.timestamp.after.max.ms)"
    else:
        return
    raise StreamlogError(
        Reason.INVALID_TIMESTAMP,
        f"the newest timestamp of the batch is {draft.max_timestamp_ms}, now is {now_ms}; it may be"
        f" {limit_description}",
        {"timestamp_ms": str(draft.max_timestamp_ms)},
    )
