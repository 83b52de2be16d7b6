"""Defines the parts of a client's transaction, and how each kind of part is stored.

A part is the messages or acknowledgements that the transaction has for one destination, such as a
queue or a topic. If there is only one part, and a single write can store it atomically, no
transaction of the log is used. All methods wait through failovers, and raise StreamlogError.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from streamlog.messaging.core import MessagingCore
from streamlog.messaging.transport.hub_client import HubClient
from streamlog.messaging.transport.writers import AtomicBatch, TopicBatchWriter, split_into_batches
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.messaging.waiting import retrying
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.arguments import queue_options
from streamlog.model.messaging.entries import CatalogBinding, CatalogQueue
from streamlog.serving.error_mapping import from_proto
from streamlog.transactions.v1.transactions_pb2 import AcknowledgeRequest, Writer


class PartlyStored(StreamlogError):
    """The error for a transaction that has committed, although one destination refused its messages."""

    def __init__(self, refusal: StreamlogError) -> None:
        super().__init__(refusal.reason, f"{refusal.message}; the rest of the transaction counts")


class CommitPart(ABC):
    """The messages or acknowledgements that a client's transaction has for one destination."""

    may_refuse = False
    """Whether the destination may well refuse messages, as a queue with a length limit can.

    Such destinations are written first, so that a refusal leaves no trace at the other destinations.
    """

    @property
    @abstractmethod
    def is_atomic_without_transaction(self) -> bool:
        """Whether `store_without_transaction` is all-or-nothing for these messages or acknowledgements.

        If so, a commit with no other destination needs no transaction of the log.
        """

    @abstractmethod
    async def store_without_transaction(self) -> None:
        """Write the messages or acknowledgements directly, without a transaction of the log."""

    @abstractmethod
    async def store_in_transaction(self, writer: Writer) -> bool:
        """Write the messages or acknowledgements as part of the transaction of `writer`.

        Return False if the destination no longer exists.
        """

    async def after_commit(self) -> None:  # noqa: B027
        """Finish the destination's work once the transaction has committed. By default, do nothing."""


class QueuePart(CommitPart):
    """The messages that a client's transaction publishes to one queue.

    The queue must be stored in a topic, because a transient queue cannot take part in a transaction.
    """

    def __init__(self, core: MessagingCore, queue: CatalogQueue) -> None:
        self._destinations = core.destinations
        self._queue = queue
        self.records = list[bytes]()
        self.may_refuse = queue_options(queue.arguments).overflow != "drop-head"
        self.create: Callable[[], Awaitable[CatalogQueue]] | None = None
        """A function that recreates a Redis list's queue, which may have been deleted while empty."""
        self.queue_length = 0
        """The number of the queue's ready messages after the commit."""

    @property
    def is_atomic_without_transaction(self) -> bool:
        # Before cluster version 19, a queue that may refuse would store a repeated batch twice.
        return len(split_into_batches(self.records)) == 1 and not self.may_refuse

    async def store_without_transaction(self) -> None:
        for _, batch in split_into_batches(self.records):
            while (refusal := await self._store_batch(AtomicBatch(batch))) is not None:
                await self._recreate_list_or_raise(refusal)

    async def _store_batch(self, records: AtomicBatch) -> StreamlogError | None:
        link = self._destinations.link_to(self._queue)
        answers: asyncio.Queue[tuple[int, StreamlogError | None]] = asyncio.Queue()
        link.put(
            records,
            lambda refusals: answers.put_nowait(
                (link.queue_length - link.later_records_stored, refusals.get(0))
            ),
        )
        self.queue_length, refusal = await answers.get()
        return refusal

    async def store_in_transaction(self, writer: Writer) -> bool:
        try:
            for first_sequence, batch in split_into_batches(self.records):
                link = self._destinations.link_to(self._queue)
                self.queue_length = await link.store_in_transaction(writer, first_sequence, batch)
        except StreamlogError as error:
            if error.reason is Reason.UNKNOWN_QUEUE and not self._queue.ends_when_empty:
                return False  # The messages have gone with their queue.
            await self._recreate_list_or_raise(error)
            raise StreamlogError(Reason.INVALID_TRANSACTION_STATE, error.message) from None
        return True

    async def _recreate_list_or_raise(self, refusal: StreamlogError) -> None:
        if refusal.reason is not Reason.UNKNOWN_QUEUE or self.create is None:
            raise refusal
        await asyncio.sleep(0.01)  # This node may not know of the deletion yet.
        self._queue = await retrying(self.create, None)


class TopicPart(CommitPart):
    """The messages that a client's transaction publishes to one topic, through an exchange's binding."""

    def __init__(self, core: MessagingCore, to: CatalogBinding, user: str) -> None:
        self._destinations = core.destinations
        self._destination = to
        self._user = user
        self.records: list[bytes] = []

    @property
    def is_atomic_without_transaction(self) -> bool:
        return len(self.records) == 1  # A topic may refuse any record, and has several partitions.

    async def store_without_transaction(self) -> None:
        for _, batch in split_into_batches(self.records):
            if refusals := await self._destinations.store(self._destination, batch, self._user):
                raise refusals[min(refusals)]

    async def store_in_transaction(self, writer: Writer) -> bool:
        topic_writer = self._destinations.writer_for(self._destination)
        assert isinstance(topic_writer, TopicBatchWriter)
        await topic_writer.store_in_transaction(writer, self.records)
        return True


class AcknowledgementPart(CommitPart):
    """The acknowledgements that a client's transaction makes for one native queue."""

    def __init__(self, core: MessagingCore, queue: str) -> None:
        self._send = core.acknowledgements.send
        self.request = AcknowledgeRequest(queue=queue)
        self.were_pending: Sequence[bool] = ()
        self._entry_ids: set[tuple[int, int]] = set()

    def add_if_new(self, entry_id: tuple[int, int]) -> bool:
        """Record an acknowledged stream entry's id. Return False if the transaction has it already."""
        previous_count = len(self._entry_ids)
        self._entry_ids.add(entry_id)
        return len(self._entry_ids) > previous_count

    @property
    def is_atomic_without_transaction(self) -> bool:
        return not self.request.entries  # A repetition could not tell which were pending.

    async def store_without_transaction(self) -> None:
        await self._send_request()

    async def store_in_transaction(self, writer: Writer) -> bool:
        self.request = AcknowledgeRequest.FromString(self.request.SerializeToString())
        self.request.writer.CopyFrom(writer)
        return await self._send_request()

    async def _send_request(self) -> bool:
        try:
            self.were_pending = (
                await retrying(partial(self._send, self.request), None)
            ).were_pending
        except StreamlogError as error:
            if error.reason is not Reason.UNKNOWN_QUEUE:
                raise
            return False
        return True


class HubPart(CommitPart):
    """The messages of a client's transaction that one hub stores, and forwards after the commit.

    They are for the destinations without a log of their own: subscribers, transient queues, and the
    schedules of delayed messages.
    """

    is_atomic_without_transaction = True

    def __init__(self, hub_client: HubClient, vhost: str, user: str, commit: pb.Commit) -> None:
        self._hub_client = hub_client
        self._vhost = vhost
        self._user = user
        self._commit = commit
        self._commit_number = 0

    async def store_without_transaction(self) -> None:
        operation = pb.Operation(vhost=self._vhost, user=self._user, commit=self._commit)
        self._commit_number = (await self._call_hub(operation)).number
        await self.after_commit()

    async def store_in_transaction(self, writer: Writer) -> bool:
        request = pb.StageRequest(writer=writer, vhost=self._vhost, user=self._user)
        request.commit = self._commit.SerializeToString()
        stage_at_hub = partial(self._hub_client.call, "StageAtHub", request, pb.Result)
        self._commit_number = (await retrying(stage_at_hub, None)).number
        return True

    async def after_commit(self) -> None:
        try:
            await retrying(partial(self._call_hub, pb.Operation(collect=self._commit_number)), None)
        except StreamlogError as refusal:
            raise PartlyStored(refusal) from None

    async def _call_hub(self, operation: pb.Operation) -> pb.Result:
        answers: asyncio.Queue[pb.Result] = asyncio.Queue()
        self._hub_client.submit(operation, answers.put_nowait)
        if (result := await answers.get()).HasField("error"):
            raise from_proto(result.error)
        return result
