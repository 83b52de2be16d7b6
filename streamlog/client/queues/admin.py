"""The methods of `Admin` that create, change and describe queues."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import partial
from typing import Final

from streamlog.client import arguments
from streamlog.client.arguments import check_text, checked_list, checked_string_list
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.errors import (
    PermissionDenied,
    QueueExists,
    QueueUnknown,
    TopicExists,
    TopicUnknown,
    local_error,
)
from streamlog.client.operate.views import dataclass_from_proto
from streamlog.client.queues.bindings import Binding, binding_from_proto, binding_to_proto
from streamlog.client.queues.calls import call_queue_service
from streamlog.model.errors import Reason
from streamlog.v1 import queue_service_pb2 as pb
from streamlog.v1.admin_service_pb2 import (
    CreateTopicRequest,
    CreateTopicResponse,
    DescribeTopicRequest,
    DescribeTopicResponse,
)

DEAD_LETTER_TOPIC_SETTING: Final = "dead.letter.topic"
NEW_TOPIC_WAIT_S: Final = 1.0


@dataclass(frozen=True, slots=True)
class QueueTotals:
    """Counts what has happened to a queue's messages since the queue was created.

    A message that has left the queue is in exactly one of `acknowledged`, `dead_letters`,
    `expired`, `deleted`, `purged` and `filtered`.

    Attributes:
        deliveries: Leases that were granted. They include leases that no worker received, because
            their records turned out to be compacted, erased or deleted.
        redeliveries: Deliveries that were not the first of their message.
        acknowledged: Messages that a worker has acknowledged.
        dead_letters: Messages that were stored in the dead-letter topic.
        expired: Messages that were skipped because they had expired.
        deleted: Messages that retention, compaction or an operator deleted from their topic first.
        purged: Messages that were dropped by a purge, or because their topic was unbound.
        filtered: Records that passed none of the queue's filters.
        redriven: Dead letters that entered the queue again.
        cleaned: The part of `deleted` that compaction or an erasure removed.
    """

    deliveries: int
    redeliveries: int
    acknowledged: int
    dead_letters: int
    expired: int
    deleted: int
    purged: int = 0
    filtered: int = 0
    redriven: int = 0
    cleaned: int = 0


@dataclass(frozen=True, slots=True)
class QueueDescription:
    """Describes a queue and counts its messages.

    Attributes:
        name: The name of the queue.
        bindings: The topics that the queue reads, with their filters.
        settings: The settings that differ from their defaults.
        labels: The application's own labels.
        created_at_ms: The time of the queue's creation, in Unix milliseconds.
        ready: Messages that wait for a worker, or for an earlier message with their key.
        leased: Messages that a worker has.
        delayed: Messages that wait for their retry.
        dead: Messages that are on their way to the dead-letter topic. `list_dead_letters` returns
            those that have arrived there.
        unread: Records that wait in the topics because the queue has not read them yet.
        oldest_age_ms: The age of the oldest unacknowledged message, by its timestamp.
        waiting_receivers: The number of receive calls that are waiting for messages.
        paused: Why the queue is paused, or "" if it is not.
        problems: What the queue cannot do at the moment, and why.
        totals: The counters since the queue was created.
        coordinator: The id of the node that runs the queue.
        owner: The user whose permissions the queue needs for its own work, or "".
        backlog: The sum of `ready`, `leased`, `delayed` and `unread`.
        retention_used_percent: How much of its topic's retention the oldest message has used up.
        holds_retention: Whether the queue keeps retention from deleting its backlog.
        unread_is_upper_bound: Whether `unread` and `backlog` may include offsets that will not become
            messages, because the queue has a filter or one of its topics is compacted or has
            aborted records.
        ready_is_upper_bound: Whether `ready`, `delayed` and `backlog` may include messages whose
            records compaction has removed since the queue read them.
    """

    name: str
    bindings: tuple[Binding, ...]
    settings: Mapping[str, str]
    labels: Mapping[str, str]
    created_at_ms: int
    ready: int
    leased: int
    delayed: int
    dead: int
    unread: int
    oldest_age_ms: int
    waiting_receivers: int
    paused: str
    problems: tuple[str, ...]
    totals: QueueTotals
    coordinator: int
    owner: str = ""
    backlog: int = 0
    retention_used_percent: int = 0
    holds_retention: bool = False
    unread_is_upper_bound: bool = False
    ready_is_upper_bound: bool = False

    @property
    def backlog_is_upper_bound(self) -> bool:
        """Whether the queue may have fewer messages than `backlog` says."""
        return self.unread_is_upper_bound or self.ready_is_upper_bound


class QueueAdminMethods:
    """The methods of `Admin` that create, change, describe and delete queues."""

    _metadata: ClusterMetadata

    async def create_queue(
        self,
        name: str,
        *,
        topic: str | None = None,
        bindings: Iterable[Binding] = (),
        settings: Mapping[str, str | float | timedelta] | None = None,
        labels: Mapping[str, str] | None = None,
        from_end: bool = False,
        create_topic: bool = False,
        partitions: int = 0,
    ) -> bool:
        """Create a queue, unless it already exists with the same definition.

        Without `topic` and `bindings`, the queue reads the topic of its own name, which is created
        if it is missing.

        Args:
            name: The name of the queue, 1 to 200 characters from [a-zA-Z0-9._-].
            topic: A topic whose records all become messages of the queue.
            bindings: Further topics, or filtered parts of them.
            settings: Queue settings by name. Durations may be timedeltas. Unless
                "dead.letter.topic" is set ("" for none), the topic NAME.dlq is created for dead
                letters and keeps them forever.
            labels: Names and values for the application's own use.
            from_end: If True, leave out the records that the topics already have.
            create_topic: If True, create the topics of `topic` and `bindings` that are missing.
            partitions: The number of partitions of a created topic. The default, 0, uses the
                cluster's default.

        Returns:
            True if the queue was created, or False if it already existed.

        Raises:
            QueueExists: A queue with this name has a different definition.
            TopicUnknown: A topic does not exist, and `create_topic` is False.
            ValueError: `partitions` is given although no topic may be created.

        Example:
            ```python
            from datetime import timedelta

            await admin.create_queue("thumbnails", settings={"lease.ms": timedelta(minutes=2)})
            ```
        """
        check_text(name=name)
        partitions = arguments.checked_uint32("partitions", partitions)
        definition = _queue_definition(topic, bindings, settings, labels)
        if not definition.bindings:
            definition.bindings.add(topic=name)
            create_topic = True
        if partitions and not create_topic:
            raise ValueError(f"partitions is {partitions}, which needs create_topic=True")
        request = pb.CreateQueueRequest(queue=name, definition=definition, from_end=bool(from_end))
        uses_default_dead_letter_topic = DEAD_LETTER_TOPIC_SETTING not in definition.settings
        if uses_default_dead_letter_topic:
            request.definition.settings[DEAD_LETTER_TOPIC_SETTING] = f"{name}.dlq"
        if uses_default_dead_letter_topic or create_topic:
            request.validate_only = True  # A refusal must leave no topic behind.
            try:
                if not (
                    await call_queue_service(self._metadata, request, pb.CreateQueueResponse)
                ).created:
                    return False
            except TopicUnknown:
                if not create_topic:
                    raise
                if dead_letter_topic := definition.settings.get(DEAD_LETTER_TOPIC_SETTING):
                    await self._require_topic(dead_letter_topic)  # Validation leaves this one out.
                await self._create_topics_of_queue(request, partitions)
            if uses_default_dead_letter_topic:
                await self._create_missing_topic(f"{name}.dlq", 1, {"retention.ms": "-1"})
            request.validate_only = False
        return (await call_queue_service(self._metadata, request, pb.CreateQueueResponse)).created

    async def _require_topic(self, name: str) -> None:
        """Raise TopicUnknown if a topic does not exist. Do nothing if the user may not describe it."""
        request = DescribeTopicRequest(name=name)
        describe = partial(
            self._metadata.call_any_node, request, DescribeTopicResponse, idempotent=True
        )
        with suppress(PermissionDenied):
            try:
                await describe()
            except TopicUnknown:  # This node may not have learned of a new topic yet.
                await asyncio.sleep(NEW_TOPIC_WAIT_S)
                await describe()

    async def _create_topics_of_queue(
        self, request: pb.CreateQueueRequest, partitions: int
    ) -> None:
        """Create the topics that a new queue will read, unless they exist.

        Call this after a node has validated the rest of the queue's definition. Raises QueueExists if a
        queue of that name already reads other topics.
        """
        topics = list(dict.fromkeys(binding.topic for binding in request.definition.bindings))
        with suppress(QueueUnknown):
            existing_queue = await self.describe_queue(request.queue)
            if {binding.topic for binding in existing_queue.bindings} != set(topics):
                error_message = f"queue {request.queue!r} exists already, and reads other topics"
                raise local_error(Reason.QUEUE_EXISTS, error_message)
        for validate_only in (True, False):
            for topic in topics:
                await self._create_missing_topic(topic, partitions, {}, validate_only=validate_only)

    async def _create_missing_topic(
        self, name: str, partitions: int, config: dict[str, str], *, validate_only: bool = False
    ) -> None:
        request = CreateTopicRequest(
            name=name, partition_count=partitions, config=config, validate_only=validate_only
        )
        with suppress(TopicExists):
            await self._metadata.call_any_node(request, CreateTopicResponse, idempotent=True)

    async def alter_queue(
        self,
        name: str,
        *,
        settings: Mapping[str, str | float | timedelta] | None = None,
        reset: Iterable[str] = (),
        bindings: Iterable[Binding] = (),
        labels: Mapping[str, str] | None = None,
        remove_labels: Iterable[str] = (),
        from_end: bool = False,
        take_ownership: bool = False,
    ) -> None:
        """Change a queue without interrupting its workers.

        Args:
            name: The name of the queue.
            settings: The settings to change, by name. Durations may be timedeltas.
            reset: The names of settings to reset to their defaults.
            bindings: If any are given, they replace all existing bindings. The messages of a topic
                that is left out are dropped.
            labels: The labels to add or change.
            remove_labels: The names of labels to remove.
            from_end: If True, leave out the records that newly bound topics already have.
            take_ownership: If True, the caller becomes the owner, whose permissions the queue uses.

        Raises:
            QueueUnknown: The queue does not exist.
        """
        check_text(name=name)
        request = pb.AlterQueueRequest(
            queue=name,
            definition=_queue_definition(None, bindings, settings, labels),
            reset_settings=checked_string_list("reset", reset),
            remove_labels=checked_string_list("remove_labels", remove_labels),
            from_end=bool(from_end),
            take_ownership=bool(take_ownership),
        )
        await call_queue_service(self._metadata, request, pb.AlterQueueResponse)

    async def delete_queue(self, name: str) -> None:
        """Delete a queue. Its topics remain, including the dead-letter topic.

        Args:
            name: The name of the queue.

        Raises:
            QueueUnknown: The queue does not exist.
        """
        check_text(name=name)
        await call_queue_service(
            self._metadata, pb.DeleteQueueRequest(queue=name), pb.DeleteQueueResponse
        )

    async def purge_queue(self, name: str) -> None:
        """Drop all current messages of a queue. Their records remain in the topics.

        Args:
            name: The name of the queue.

        Raises:
            QueueUnknown: The queue does not exist.
        """
        check_text(name=name)
        await call_queue_service(
            self._metadata, pb.PurgeQueueRequest(queue=name), pb.PurgeQueueResponse
        )

    async def seek_queue(self, name: str, timestamp_ms: int | datetime) -> None:
        """Restart a queue at a time, to repeat finished messages or to skip old ones.

        The queue skips all earlier records, and delivers all later ones that its topics still have.
        Current leases end, and the delivery counts begin again.

        Args:
            name: The name of the queue.
            timestamp_ms: The time, in Unix milliseconds or as a datetime with a time zone.

        Raises:
            QueueUnknown: The queue does not exist.
        """
        check_text(name=name)
        time_ms = arguments.checked_time_ms("timestamp_ms", timestamp_ms)
        request = pb.SeekQueueRequest(queue=name, timestamp_ms=time_ms)
        await call_queue_service(self._metadata, request, pb.SeekQueueResponse)

    async def describe_queue(self, name: str) -> QueueDescription:
        """Return a queue's definition and message counts.

        Args:
            name: The name of the queue.

        Returns:
            The description. Its counts include everything that was stored before the call.

        Raises:
            QueueUnknown: The queue does not exist.
        """
        check_text(name=name)
        request = pb.DescribeQueueRequest(queue=name)
        return _description_from_proto(
            (await call_queue_service(self._metadata, request, pb.DescribeQueueResponse)).queue
        )

    async def list_queues(self, prefix: str = "") -> list[QueueDescription]:
        """List the queues.

        Args:
            prefix: List only queues whose names start with this text. By default all are listed.

        Returns:
            Their descriptions, without filters, settings and labels.
        """
        check_text(prefix=prefix)
        request = pb.ListQueuesRequest(prefix=prefix)
        response = await call_queue_service(self._metadata, request, pb.ListQueuesResponse)
        return [_description_from_proto(queue) for queue in response.queues]


async def validate_queue(
    admin: QueueAdminMethods, name: str, bindings: Iterable[Binding], settings: Mapping[str, str]
) -> None:
    """Check a queue's definition at a node without creating anything. Raises ClientError if refused.

    The queue may already exist, and its topics need not. That works because a node checks the
    definition, the permissions and the cluster version before it looks for the topics and the queue.
    """
    definition = _queue_definition(None, bindings, settings, None)
    request = pb.CreateQueueRequest(queue=name, definition=definition, validate_only=True)
    with suppress(TopicUnknown, QueueExists):
        await call_queue_service(admin._metadata, request, pb.CreateQueueResponse)  # noqa: SLF001 - of this module


def _queue_definition(
    topic: str | None, bindings: object, settings: object, labels: object
) -> pb.QueueDefinition:
    all_bindings = ([] if topic is None else [Binding(topic)]) + checked_list("bindings", bindings)
    return pb.QueueDefinition(
        bindings=map(binding_to_proto, all_bindings),
        settings=arguments.checked_settings(settings),
        labels=arguments.checked_settings(labels),
    )


def _description_from_proto(message: pb.QueueDescription) -> QueueDescription:
    return dataclass_from_proto(
        QueueDescription,
        message.status,
        name=message.name,
        bindings=tuple(map(binding_from_proto, message.definition.bindings)),
        settings=dict(sorted(message.definition.settings.items())),
        labels=dict(sorted(message.definition.labels.items())),
        created_at_ms=message.created_at_ms,
        owner=message.owner,
        totals=dataclass_from_proto(QueueTotals, message.status.totals),
    )
