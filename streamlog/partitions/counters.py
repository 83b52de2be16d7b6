"""Counts a node's traffic for its metrics, once per batch or response.

The `node` package creates the counters and reads them at each scrape. The data plane only adds to
them. Nothing is counted per client.

Invariant: `topics` has only ids of topics that exist or once existed. `prune` removes the deleted
ones, so the counters do not grow with every topic that was ever created.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from streamlog.model.histogram import Histogram


@dataclass(slots=True)
class TopicCounters:
    """Counts the records and bytes that were produced to and fetched from one topic on this node."""

    produced_batches: int = 0
    """The batches that were stored and acknowledged, without detected duplicates."""
    produced_records: int = 0
    produced_bytes: int = 0
    """The size of the payloads as they are stored."""
    duplicate_batches: int = 0
    """The retries of batches that were already stored."""
    fetch_responses: int = 0
    fetched_records: int = 0
    """The records that were sent to readers, without control entries."""
    fetched_bytes: int = 0
    follower_fetched_bytes: int = 0
    history_row: list[int] = field(default_factory=lambda: [0] * 4, compare=False)
    """The topic's traffic in the current time interval of the node's metric history.

    The four values are produced records, produced bytes, fetched records and fetched bytes.
    """

    def count_acknowledged(self, record_count: int, size_bytes: int, *, duplicate: bool) -> None:
        """Count a produced batch that was acknowledged."""
        if duplicate:
            self.duplicate_batches += 1
        else:
            self.produced_batches += 1
            self.produced_records += record_count
            self.produced_bytes += size_bytes
            self.history_row[0] += record_count
            self.history_row[1] += size_bytes

    def count_fetched(self, record_count: int, size_bytes: int, *, as_follower: bool) -> None:
        """Count a fetch response that was sent to a reader."""
        self.fetch_responses += 1
        self.fetched_records += record_count
        self.fetched_bytes += size_bytes
        self.history_row[2] += record_count
        self.history_row[3] += size_bytes
        if as_follower:
            self.follower_fetched_bytes += size_bytes


class TrafficCounters:
    """Counts a node's produce and fetch traffic, latencies and errors since it started, for metrics."""

    def __init__(self) -> None:
        self._topics: dict[int, TopicCounters] = {}
        self.produce_latency_ms = Histogram()
        """The time from receiving a batch to its result, including waits for memory."""
        self.commit_ms = Histogram()
        """The time from accepting a batch to its commit."""
        self.error_counts: dict[tuple[str, str], int] = {}
        """The number of errors returned within streams or for whole calls, by method and reason."""
        self.produce_stream_pauses = 0
        """How many times the node paused reading a Produce stream that had reached its per-stream limit."""
        self.disk_fetches = 0
        """How many reads for a Fetch had to wait for the disk."""
        self.metric_history_row_of: Callable[[int], list[int]] | None = None
        """Returns the list that counts a topic's traffic in the metric history's current time interval.

        The function takes a topic id, and its result becomes that topic's `TopicCounters.history_row`.
        """

    def topic(self, topic_id: int) -> TopicCounters:
        """Return the counters of an existing topic. Update them at once, and do not keep them."""
        counters = self._topics.get(topic_id)
        if counters is None:
            counters = self._topics[topic_id] = TopicCounters()
        if self.metric_history_row_of is not None:
            counters.history_row = self.metric_history_row_of(topic_id)
        return counters

    def count_error(self, method: str, reason: str) -> None:
        """Count an error that was returned to a client."""
        key = (method, reason)
        self.error_counts[key] = self.error_counts.get(key, 0) + 1

    def topics(self) -> list[tuple[int, TopicCounters]]:
        """Return the counters of all topics, sorted by topic id."""
        return sorted(self._topics.items())

    def prune(self, topic_exists: Callable[[int], bool]) -> None:
        """Drop the counters of deleted topics."""
        for topic_id in [
            counted_topic_id
            for counted_topic_id in self._topics
            if not topic_exists(counted_topic_id)
        ]:
            del self._topics[topic_id]
