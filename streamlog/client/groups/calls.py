"""The methods of `Consumer` that subscribe, commit and support a `Worker`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from streamlog.client.arguments import (
    check_functions,
    check_text,
    checked_offset,
    checked_partition_mapping,
    topic_partitions,
)
from streamlog.client.consume.position_calls import ConsumerPositionMethods
from streamlog.client.errors import WrongUse
from streamlog.client.groups.options import (
    MembershipView,
    OffsetAndMetadata,
    OnCommit,
    checked_subscription,
)
from streamlog.client.records import ConsumerRecord, TopicPartition

if TYPE_CHECKING:
    from streamlog.client.groups.committing import TransactionOffsets
    from streamlog.client.groups.consumer_group import ConsumerGroup
    from streamlog.client.groups.member import SessionLease
    from streamlog.client.groups.rebalance import RebalanceListener
    from streamlog.client.produce.producer import Producer

OffsetsToCommit = (
    Mapping[tuple[str, int], int | OffsetAndMetadata]
    | Mapping[TopicPartition, int | OffsetAndMetadata]
)
"""The offset of the next record to read in each partition, optionally with metadata."""


class ConsumerGroupMethods(ConsumerPositionMethods):
    """The base class of `Consumer` for everything that involves a consumer group."""

    _make_producer: Callable[..., Producer]

    async def subscribe(self, topics: Sequence[str] | None = None, *, pattern: str = "") -> None:
        """Replace the subscription, and join the consumer group if necessary.

        The call returns when the coordinator has accepted the subscription. Partitions are assigned
        and revoked afterwards.

        Args:
            topics: The names of the topics.
            pattern: A regular expression. Topics whose whole name matches it are included too.

        Raises:
            TopicUnknown: A topic does not exist, and `wait_for_topics` is False.
            MembershipRefused: The coordinator refused the consumer or the pattern.
            WrongUse: The consumer has no `group`, or its partitions were chosen with `assign`.
            ValueError: Neither topics nor a pattern are given.
        """
        self._check_usable()
        await self._require_group("subscribe").subscribe(checked_subscription(topics, pattern))

    async def commit(self, offsets: OffsetsToCommit | None = None) -> None:
        """Commit offsets atomically, and wait until they are durable.

        Args:
            offsets: The offset of the next record to read for each (topic, number) pair, as an int
                or an `OffsetAndMetadata`. By default, all records returned so far count as
                processed and are committed. Inside a callback, the default leaves out records that
                are still being processed.

        Raises:
            CommitRefused: Another member now owns one of the partitions.
            ConnectionLost: No answer came within the policy's `total_timeout_ms`. The offsets may
                have been committed anyway.
            WrongUse: The consumer has no `group`.

        Example:
            ```python
            async with client.consumer(
                group="audit", topics=["orders"], auto_commit_ms=None
            ) as consumer:
                record = await consumer.getone()
                print(record.value)
                await consumer.commit()
            ```
        """
        self._check_usable()
        await self._require_group("commit").committer.commit(_checked_offsets(offsets))

    def commit_nowait(
        self, offsets: OffsetsToCommit | None = None, on_commit: OnCommit | None = None
    ) -> None:
        """Start a commit without waiting for it. Among pending commits, the newest offset wins.

        Args:
            offsets: The offsets, as in `commit`.
            on_commit: A function that is called with the error (or None) and the offsets. Without
                it, an error is logged.

        Raises:
            BufferFull: Too many commits are pending.
            CommitRefused: The consumer does not own the partitions, and there is no `on_commit`.
            WrongUse: The consumer has no `group`.
        """
        self._check_usable()
        check_functions(on_commit=on_commit)
        self._require_group("commit").committer.commit_nowait(_checked_offsets(offsets), on_commit)

    async def committed(
        self, partitions: Iterable[tuple[str, int]]
    ) -> dict[TopicPartition, OffsetAndMetadata | None]:
        """Return the consumer group's committed offsets.

        The call waits while an open transaction may still change one of them.

        Args:
            partitions: The partitions, as (topic, number) pairs.

        Returns:
            The committed offset of each partition, or None for a partition that has none.

        Raises:
            WrongUse: The consumer has no `group`.
        """
        self._check_usable()
        checked_partitions = topic_partitions(partitions)
        committed_offsets = await self._require_group("committed").committed.of(checked_partitions)
        return {
            topic_partition: committed_offsets.get(topic_partition)
            for topic_partition in checked_partitions
        }

    def lag(self) -> dict[TopicPartition, int]:
        """Return how far this consumer is behind, without contacting the cluster.

        Returns:
            The number of offsets between each partition's position and its last reported end.
                Partitions for which no response has arrived yet are left out.
        """
        self._check_usable()
        lag_by_partition: dict[TopicPartition, int] = {}
        for topic_partition in self._fetcher.partitions:
            state = self._fetcher.state_of(topic_partition)
            position = self._source.position_of(topic_partition)
            if state is not None and position is not None and state.high_watermark is not None:
                lag_by_partition[topic_partition] = max(state.high_watermark - position, 0)
        return lag_by_partition

    @property
    def membership(self) -> MembershipView:
        """This consumer's view of its membership. Raises WrongUse if it has no `group`."""
        return self._require_group("membership").membership

    def listen(self, listener: RebalanceListener | None) -> None:
        """Register a listener for revoked and lost partitions. `Worker` uses this.

        Args:
            listener: The object to notify before the application's callbacks, or None to remove it.

        Raises:
            WrongUse: The consumer has no `group`, or it commits automatically.
        """
        self._require_group("listen").listen(listener)

    def new_producer(self, **options: Any) -> Producer:
        """Create a producer for the same cluster. `Worker` uses this for dead letters.

        Args:
            **options: Keyword arguments of `Producer`.

        Returns:
            A new producer, which the caller must close.
        """
        return self._make_producer(**options)

    def hand_out_as_stored(self, as_stored: bool) -> None:
        """Turn the deserializers off or on again. `Worker` uses this with `deserialize`.

        Args:
            as_stored: If True, keys and values are returned as bytes from now on.
        """
        self._source.end_iteration()
        self._source.skips_deserialization = as_stored

    def deserialize(self, record: ConsumerRecord) -> ConsumerRecord:
        """Apply the deserializers to a record that was returned as bytes.

        Args:
            record: A record that was read while `hand_out_as_stored` was on.

        Returns:
            The record with its deserialized key and value.

        Raises:
            RecordUndecodable: A deserializer failed.
        """
        return self._source.deserialize(record)

    @property
    def lease(self) -> SessionLease | None:
        """The time until which the member's session is confirmed, or None for a non-member.

        Iterators and `Worker` deliver no records after this time.
        """
        return None if self._group is None else self._group.lease

    def take_back(self, record: ConsumerRecord) -> None:
        """Rewind to a record that was taken from an iterator but not processed.

        The record is delivered again, to this consumer or to the partition's next owner.

        Args:
            record: The unprocessed record.
        """
        self._source.end_iteration()
        if self._group is not None:
            self._group.take_back(record)

    async def _offsets_for_transaction(self, offsets: OffsetsToCommit | None) -> TransactionOffsets:
        """Return this consumer's offsets, for `Transaction.commit_offsets` to add to a transaction."""
        self._check_usable()
        return await self._require_group("commit_offsets").committer.offsets_for_transaction(
            _checked_offsets(offsets)
        )

    def _require_group(self, method_name: str) -> ConsumerGroup:
        """Return the consumer's `ConsumerGroup`, or raise a WrongUse that names the method `method_name`."""
        if self._group is None:
            raise WrongUse(f"{method_name}: the consumer has no group; make it with group=...")
        return self._group


def _checked_offsets(
    offsets: OffsetsToCommit | None,
) -> dict[TopicPartition, OffsetAndMetadata] | None:
    if offsets is None:
        return None
    return {
        topic_partition: _to_offset_and_metadata(given_offset)
        for topic_partition, given_offset in checked_partition_mapping("offsets", offsets).items()
    }


def _to_offset_and_metadata(given_offset: object) -> OffsetAndMetadata:
    if not isinstance(given_offset, tuple):
        return OffsetAndMetadata(checked_offset(given_offset))
    offset, metadata = OffsetAndMetadata(
        *given_offset[:2]
    )  # Kafka's clients add an epoch as a third field.
    check_text(metadata=metadata or "")
    return OffsetAndMetadata(checked_offset(offset), metadata or "")
