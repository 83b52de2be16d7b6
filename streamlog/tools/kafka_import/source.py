"""Reads from the Kafka cluster that is being imported, through librdkafka.

It joins no consumer group, and commits nothing.
"""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

import confluent_kafka as kafka
from confluent_kafka import KafkaError, KafkaException, admin

from streamlog.client import TopicPartition
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.kafka_ids import native_cluster_id
from streamlog.model.text import similar_names
from streamlog.tools.kafka_import.properties import OPTION

kafka_admin: Any = admin  # Its type annotations lack half of its public names.

TIMEOUT_S: Final = 15
METADATA_TIMEOUT_S: Final = 3
PAUSE_S: Final = 0.2
"""How long one poll of the Kafka consumer lasts, and how long to pause before retrying a failed call."""
POLL_BYTES_MAX: Final = 16 * 1024 * 1024
_TEMPORARY_ERRORS: Final = frozenset(
    {
        *("_TIMED_OUT", "_TIMED_OUT_QUEUE", "_TRANSPORT", "_RESOLVE", "_ALL_BROKERS_DOWN"),
        *("_WAIT_COORD", "_DESTROY_BROKER", "_UNKNOWN_PARTITION", "REQUEST_TIMED_OUT"),
        *("LEADER_NOT_AVAILABLE", "NOT_LEADER_FOR_PARTITION", "OFFSET_NOT_AVAILABLE"),
        *("COORDINATOR_LOAD_IN_PROGRESS", "COORDINATOR_NOT_AVAILABLE", "NOT_COORDINATOR"),
    }
)
_CONSUMER_SETTINGS: Final = {
    "group.id": "streamlog-import",  # librdkafka requires one.
    "enable.auto.commit": False,
    "isolation.level": "read_committed",
    "auto.offset.reset": "error",
    "enable.partition.eof": True,
    "check.crcs": True,
    "fetch.queue.backoff.ms": 10,
}

Offsets = dict[TopicPartition, int]


class SourceTopic(NamedTuple):
    """The identity and the partition count of a topic in the Kafka cluster that is imported."""

    identity: str
    """An id that changes when the Kafka topic is recreated.

    Before Kafka 2.8, it identifies only the cluster.
    """
    partitions: int


class SourceSettings(NamedTuple):
    """The configuration of a topic in the Kafka cluster that is imported, with Kafka's names."""

    values: dict[str, str]
    """All settings that are in effect."""
    changed: set[str]
    """The names of the settings that are not Kafka's defaults."""


@dataclass(slots=True)
class FetchedPartition:
    """The messages that one poll of the Kafka consumer returned for a partition, and where it stopped."""

    messages: list[Any] = field(default_factory=list)
    end: int = 0
    """The offset before which everything was delivered, or 0 if the poll did not reach the end."""
    out_of_range: bool = False
    """Whether the read offset was out of range. Nothing more arrives until the next assignment."""


class KafkaSource:
    """A client of the Kafka cluster that is imported. The methods raise CommandFailed.

    Once `connect` has succeeded, the methods keep retrying while that cluster is down.
    """

    def __init__(self, addresses: str, security: Mapping[str, str]) -> None:
        self.addresses = addresses
        self.cluster_id = ""
        self._last_error: KafkaError | None = None
        self._pending_calls: list[tuple[float, str]] = []
        settings: dict[str, Any] = {
            "client.id": "streamlog-import",
            **security,
            "bootstrap.servers": addresses,
            "allow.auto.create.topics": False,
            "log_level": 0,
        }
        try:
            self._admin = kafka_admin.AdminClient(settings | {"error_cb": self._on_error})
            self._consumer = kafka.Consumer(settings | _CONSUMER_SETTINGS)
        except KafkaException as error:
            raise CommandFailed(f"{OPTION}: {error.args[0].str()}", EXIT_USAGE) from None
        self._thread = ThreadPoolExecutor(1)

    def close(self) -> None:
        """Wait for a running poll, and close the consumer."""
        self._thread.shutdown()
        self._consumer.close()

    def stall_reason(self) -> str | None:
        """Return a message that names the oldest call to Kafka pending for over a second, or None."""
        if self._pending_calls and time.monotonic() - self._pending_calls[0][0] > 1:
            return f"Kafka at {self.addresses} has not returned {self._pending_calls[0][1]}"
        return None

    async def connect(self) -> None:
        """Connect and read the cluster's id. A refused login or certificate is reported at once."""
        future = self._admin.describe_cluster(request_timeout=TIMEOUT_S)
        while not future.done():
            self._admin.poll(0)
            if self._last_error and self._last_error.name() in {"_AUTHENTICATION", "_SSL"}:
                break
            await asyncio.sleep(0.02)
        if not future.done() or future.exception():
            reason = self._last_error.str() if self._last_error else f"no answer in {TIMEOUT_S} s"
            raise CommandFailed(
                f"no connection to Kafka at {self.addresses} ({reason}); check --from, and TLS and"
                f" SASL in the file of {OPTION}"
            )
        self.cluster_id = future.result().cluster_id

    async def topic(self, name: str) -> SourceTopic:
        """Return a Kafka topic's partition count, and an id that changes if the topic is recreated."""
        topics = kafka.TopicCollection([name])
        (response,) = await self._call_admin(f"topic {name!r}", self._admin.describe_topics, topics)
        # Older streamlog nodes showed their id in hexadecimal, and checkpoints hold that form.
        uuid = response.topic_id.get_most_significant_bits().to_bytes(8, signed=True)
        cluster_id = native_cluster_id(self.cluster_id or "", uuid) or self.cluster_id
        return SourceTopic(f"{cluster_id}/{response.topic_id}", len(response.partitions))

    async def check_topics_exist(self, names: Collection[str]) -> None:
        """Raise CommandFailed unless all these topics exist."""
        (response,) = await self._call_admin(
            "its topics",
            lambda request_timeout: self._thread.submit(
                self._admin.list_topics, timeout=request_timeout
            ),
        )
        for name in names:
            if name not in response.topics:
                suggestions = " or ".join(map(repr, similar_names(name, list(response.topics))))
                raise CommandFailed(
                    f"Kafka at {self.addresses} has no topic {name!r} that this user may see"
                    + (f"; did you mean {suggestions}?" if suggestions else "")
                )

    async def settings(self, name: str) -> SourceSettings:
        """Return all settings in effect for a topic, and the names of those that are not defaults."""
        resources = [kafka_admin.ConfigResource("topic", name)]
        (response,) = await self._call_admin(
            f"the settings of {name!r}", self._admin.describe_configs, resources
        )
        values = {key: entry.value for key, entry in response.items() if entry.value is not None}
        return SourceSettings(values, {key for key in values if not response[key].is_default})

    async def start_offsets(self, partitions: Collection[TopicPartition]) -> Offsets:
        """Return the start offsets of the partitions."""
        return await self._list_offsets(partitions, kafka_admin.OffsetSpec.earliest(), stable=False)

    async def end_offsets(
        self, partitions: Collection[TopicPartition], *, stable: bool = True
    ) -> Offsets:
        """Return the end offsets of the Kafka partitions.

        With `stable`, a partition ends where its first open transaction begins.
        """
        return await self._list_offsets(partitions, kafka_admin.OffsetSpec.latest(), stable=stable)

    async def _list_offsets(
        self, partitions: Collection[TopicPartition], offset_spec: Any, *, stable: bool
    ) -> Offsets:
        specs = {kafka.TopicPartition(*partition): offset_spec for partition in partitions}
        isolation_level = kafka.IsolationLevel["READ_COMMITTED" if stable else "READ_UNCOMMITTED"]
        response = await self._call_admin(
            "offsets", self._admin.list_offsets, specs, isolation_level=isolation_level
        )
        return {
            partition: result.offset for partition, result in zip(partitions, response, strict=True)
        }

    async def groups(self) -> list[str]:
        """Return the consumer groups that the user may see."""
        (response,) = await self._call_admin("its groups", self._admin.list_consumer_groups)
        return sorted({group.group_id for group in response.valid})

    async def committed(self, group: str) -> Offsets:
        """Return a consumer group's committed offsets in all topics."""
        groups = [kafka.ConsumerGroupTopicPartitions(group)]
        list_group_offsets = self._admin.list_consumer_group_offsets
        (response,) = await self._call_admin(
            f"the offsets of group {group!r}", list_group_offsets, groups
        )
        return {
            _to_topic_partition(partition): partition.offset
            for partition in response.topic_partitions
            if partition.offset >= 0
        }

    async def reads(self, group: str, topics: Collection[str]) -> bool:
        """Return whether a Kafka consumer group reads one of the topics, or may do so after its rebalance."""
        (response,) = await self._call_admin(
            f"group {group!r}", self._admin.describe_consumer_groups, [group]
        )
        assigned_topics = {
            partition.topic
            for member in response.members
            for partition in member.assignment.topic_partitions
        }
        return not assigned_topics.isdisjoint(topics) if assigned_topics else bool(response.members)

    def assign(self, offsets: Offsets, *, again: bool = False) -> None:
        """Add partitions to the consumer's assignment, to be read from the given offsets.

        With `again`, the partitions are already assigned, and reading restarts at the offsets.
        """
        assignments = [
            kafka.TopicPartition(*partition, offset) for partition, offset in offsets.items()
        ]
        if again:
            self._consumer.incremental_unassign(assignments)
        self._consumer.incremental_assign(assignments)

    async def poll(self) -> dict[TopicPartition, FetchedPartition]:
        """Return the messages that arrive within PAUSE_S, by partition."""
        return await asyncio.wrap_future(self._thread.submit(self._poll))

    def _poll(self) -> dict[TopicPartition, FetchedPartition]:
        results_by_partition: dict[tuple[str, int], FetchedPartition] = defaultdict(
            FetchedPartition
        )
        deadline_s = time.monotonic() + PAUSE_S
        size_bytes = 0
        while size_bytes < POLL_BYTES_MAX and (remaining_s := deadline_s - time.monotonic()) > 0:
            message: Any = self._consumer.poll(remaining_s)
            if message is None:
                break
            partition = (message.topic(), message.partition())
            error = message.error()
            if error is None:
                results_by_partition[partition].messages.append(message)
                size_bytes += len(message)
            elif error.name() == "_PARTITION_EOF":
                results_by_partition[partition].end = message.offset()
            elif error.name() == "_AUTO_OFFSET_RESET":
                results_by_partition[partition].out_of_range = True
            elif error.name() not in {*_TEMPORARY_ERRORS, "GROUP_AUTHORIZATION_FAILED"}:
                raise self._to_command_failure(f"the records of {partition[0]!r}", error)
        return {
            TopicPartition(*partition): fetch_result
            for partition, fetch_result in results_by_partition.items()
        }

    async def _call_admin(
        self, subject: str, admin_method: Callable[..., Any], *arguments: Any, **options: Any
    ) -> list[Any]:
        """Make an admin call to Kafka, and return the result of each future that the call returns.

        The call is retried after temporary errors. `subject` says what is requested, for messages.
        """
        self._pending_calls.append(pending_call := (time.monotonic(), subject))
        try:
            while True:
                self._admin.poll(0)  # Otherwise its errors pile up.
                future_or_futures = admin_method(*arguments, request_timeout=TIMEOUT_S, **options)
                futures = (
                    [future_or_futures]
                    if isinstance(future_or_futures, Future)
                    else future_or_futures.values()
                )
                try:
                    results = await asyncio.gather(*map(asyncio.wrap_future, futures))
                    # A list of consumer groups is returned even if some brokers did not answer.
                    for broker_error in getattr(results[0], "errors", None) or ():
                        raise KafkaException(broker_error)
                    return results
                except KafkaException as error:
                    if error.args[0].name() not in _TEMPORARY_ERRORS:
                        raise self._to_command_failure(subject, error.args[0]) from None
                await asyncio.sleep(PAUSE_S)
                # Otherwise librdkafka keeps a dead controller or leader until minutes later.
                with suppress(KafkaException):
                    refresh = self._thread.submit(
                        self._admin.list_topics, timeout=METADATA_TIMEOUT_S
                    )
                    await asyncio.wrap_future(refresh)
        finally:
            self._pending_calls.remove(pending_call)

    def _to_command_failure(self, subject: str, error: KafkaError) -> CommandFailed:
        message = f"Kafka at {self.addresses} did not return {subject}: {error.str()}"
        if "AUTHORIZATION" in error.name():
            message += "; the user needs Read and DescribeConfigs on topics, Describe on groups"
        return CommandFailed(message)

    def _on_error(self, error: KafkaError) -> None:
        if error.name() != "_ALL_BROKERS_DOWN":
            self._last_error = error


def _to_topic_partition(partition: Any) -> TopicPartition:
    return TopicPartition(partition.topic, partition.partition)
