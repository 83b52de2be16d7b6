"""Implements `Transaction`, the context manager in which a producer writes one transaction.

Invariant: a commit is requested only after every call in the `with` block has succeeded, and every
record has been acknowledged.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping
from contextlib import contextmanager
from datetime import datetime
from functools import partial
from typing import Any, Final, Protocol, Self, runtime_checkable

from streamlog.client.errors import (
    ClientError,
    ProducerFenced,
    RecordsLost,
    TransactionAborted,
    TransactionOutcomeUnknown,
    WrongUse,
    copy_error,
)
from streamlog.client.groups.committing import TransactionOffsets
from streamlog.client.groups.options import OffsetAndMetadata
from streamlog.client.loop_guard import LoopGuard
from streamlog.client.produce.record_encoder import Headers, reusable_headers
from streamlog.client.produce.record_forms import Sendable
from streamlog.client.transactions.session import (
    TransactionalIdSession,
    TransactionEndState,
    TransactionOutcome,
    TransactionProducer,
)
from streamlog.model.errors import ABORTED, Reason
from streamlog.v1.transaction_service_pb2 import StageOffsetsResponse

_TRANSIENT_REASONS: Final = frozenset(
    reason.name
    for reason in (
        Reason.TRANSACTION_TIMED_OUT,
        Reason.INVALID_TRANSACTION_STATE,
        Reason.UNKNOWN_TRANSACTIONAL_ID,
        Reason.OUT_OF_ORDER_SEQUENCE,
        Reason.PRODUCER_FENCED,
        Reason.STALE_MEMBER_EPOCH,
        Reason.UNKNOWN_MEMBER,
    )
)
"""The error reasons that abort one transaction, but need not affect the next."""


@runtime_checkable
class GroupConsumer(Protocol):
    """The part of `Consumer` that a transaction uses."""

    async def _offsets_for_transaction(self, offsets: Any) -> TransactionOffsets: ...


class Transaction:
    """Records and consumer group offsets that count together or not at all.

    Get one from `Producer.transaction`, and use it once as a context manager. Leaving the block
    commits the transaction, and an exception aborts it. If a call of the transaction fails or is
    interrupted, the transaction is aborted even if you catch that error.

    Example:
        ```python
        payments = client.producer(transactional_id="payments-1")
        async with payments.transaction() as tx:
            await tx.send("orders", b"-5", key=b"alice")
            await tx.send("orders", b"+5", key=b"bob")
        print(tx.outcome)
        ```
    """

    def __init__(self, session: TransactionalIdSession, home: LoopGuard) -> None:
        self._session = session
        self._loop_guard = home
        self._end_state = TransactionEndState()
        self._writer: TransactionProducer | None = None
        """The producer that sends the records. It is set only while the transaction accepts calls."""
        self._was_entered = self._holds_transaction_lock = False
        self._is_empty = True
        self._failure: BaseException | None = None
        self._running_call_count = 0
        self._call_finished = asyncio.Event()
        self._staged_offsets: list[TransactionOffsets] = []

    @property
    def outcome(self) -> TransactionOutcome:
        """The state of the transaction: "open", "committed", "aborted" or "unknown".

        It is "unknown" from the request to commit until the coordinator's answer.
        """
        return self._end_state.outcome

    async def __aenter__(self) -> Self:
        await self._enter(asyncio.current_task())
        return self

    async def _enter(self, owner: object) -> None:
        """Wait for earlier transactions, and begin. `owner` identifies the calling task or thread."""
        self._loop_guard.check()
        session = self._session
        if self._was_entered:
            raise WrongUse("a transaction is used once; call producer.transaction() again")
        if session.owner == owner:
            raise WrongUse("transactions cannot be nested; end the open one first")
        self._was_entered = True
        try:
            await session.acquire_transaction_lock(owner)
            self._holds_transaction_lock = True
            self._writer = await session.begin()
        except BaseException:
            self._end_and_allow_next()
            raise

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        try:
            if error is None:
                await self._commit()
        finally:
            self._end_and_allow_next()
        if self.outcome == "aborted":
            await self._session.wait_briefly_for_coordinator()
        is_failed_call = error is self._failure and isinstance(error, ClientError)
        if isinstance(error, WrongUse):
            return
        if self.outcome != "committed" and (error is None or is_failed_call):
            raise self._not_committed_error()

    async def _commit(self) -> None:
        record_producer = self._writer
        self._writer = None
        while self._running_call_count and self._failure is None:
            self._call_finished.clear()
            await self._call_finished.wait()
        if record_producer is None or self._failure is not None or self.outcome != "open":
            return
        try:
            await record_producer.flush()
        except ClientError as error:
            self._failure = error.first_error if isinstance(error, RecordsLost) else error
            return
        if self.outcome == "open":  # Closing the producer has not aborted it meanwhile.
            if self._is_empty:
                self._session.note_empty_transaction()
            self._session.end(self._end_state, commit=True)
            await self._session.wait_for_coordinator_calls()
            self._notify_consumers_of_commit()

    def _end_and_allow_next(self) -> None:
        """Let the producer's next transaction start, and abort this one unless its commit has begun.

        Calling this again does nothing.
        """
        self._writer = None
        if self.outcome == "open":
            self._session.end(self._end_state, commit=False)
        if self._holds_transaction_lock:
            self._holds_transaction_lock = False
            self._session.release_transaction_lock()

    def _notify_consumers_of_commit(self) -> None:
        while self._staged_offsets and self.outcome == "committed":
            self._staged_offsets.pop(0).note_committed()

    def _not_committed_error(self) -> ClientError:
        """Build the error to raise for a transaction that was aborted, or whose outcome is unknown."""
        transactional_id = self._session.name
        fatal_error = self._session.fatal_error
        cause = self._failure or self._end_state.error or fatal_error
        client_error = cause if isinstance(cause, ClientError) else None
        error: ClientError
        if self.outcome == "unknown":
            error = TransactionOutcomeUnknown(
                f"the transaction of {transactional_id!r} may or may not be committed ({cause}); call its"
                " resolve() before you repeat the work",
                reason=client_error.reason if client_error else "",
                code=client_error.code if client_error else ABORTED,
                indefinite=True,
            )
        elif isinstance(fatal_error, ProducerFenced):
            error = copy_error(fatal_error)
        else:
            error_message = client_error.message if client_error else repr(cause)
            if client_error is None or client_error.reason != Reason.TRANSACTION_TIMED_OUT.name:
                error_message = f"the transaction of {transactional_id!r} was aborted, and nothing of it counts: {error_message}"
            error = TransactionAborted(
                error_message,
                reason=client_error.reason if client_error else "",
                code=ABORTED,
                retriable=client_error is not None
                and (client_error.retriable or client_error.reason in _TRANSIENT_REASONS),
            )
        error.__cause__ = cause
        return error

    def _fail(self, error: BaseException) -> None:
        """Record an error that prevents the commit, unless the transaction has already ended."""
        if self._failure is None and self.outcome == "open":
            self._failure = error

    @contextmanager
    def _fail_transaction_on_error(self) -> Iterator[TransactionProducer]:
        """Wrap a call such as `send`, so that the commit waits for it and is prevented if it fails."""
        self._loop_guard.check()
        if self._writer is None:
            raise WrongUse("the transaction is not open; use it inside its `with` block")
        self._running_call_count += 1
        try:
            if self.outcome != "open" or self._session.fatal_error is not None:
                raise copy_error(
                    self._session.fatal_error or WrongUse("the producer is being closed")
                )
            yield self._writer
        except BaseException as error:
            self._fail(error)
            raise
        finally:
            self._running_call_count -= 1
            self._call_finished.set()

    async def send(
        self,
        topic: str,
        value: Any,
        *,
        key: Any = None,
        headers: Headers | None = None,
        timestamp_ms: int | datetime | None = None,
        partition: int | None = None,
        expires_at_ms: int | datetime | None = None,
    ) -> None:
        """Add a record to the transaction. The call waits only while the buffer is full.

        The commit waits for the record's acknowledgement, and reports a failed delivery.

        Args:
            topic: The name of the topic.
            value: The value, as bytes or as an object for the `value_serializer`. None is a
                tombstone.
            key: The key, as bytes or as an object for the `key_serializer`.
            headers: Up to 255 headers, as a dict or as (name, value) pairs.
            timestamp_ms: The record's timestamp, as Unix milliseconds or a datetime with a time
                zone. The default is the current time.
            partition: The partition to use. By default the key chooses it.
            expires_at_ms: The time from which queues no longer deliver the record, as Unix
                milliseconds or a datetime with a time zone. By default the record does not expire.

        Raises:
            BufferFull: The buffer had no room within `max_block_ms`.
            WrongUse: The transaction is not open.
            TypeError: The key, the value or a header is not bytes.
            ValueError: An argument is out of range.
        """
        with self._fail_transaction_on_error() as record_producer:
            self._session.note_write(self._end_state)
            self._is_empty = False
            send = partial(
                record_producer.send_nowait,
                topic,
                value,
                key=key,
                headers=reusable_headers(headers),
                timestamp_ms=timestamp_ms,
                partition=partition,
                expires_at_ms=expires_at_ms,
            )
            await record_producer._send_when_room(send)  # noqa: SLF001

    async def send_many(
        self, topic: str, records: Iterable[Sendable] | AsyncIterator[Sendable]
    ) -> int:
        """Add many records to the transaction, waiting whenever the buffer is full.

        Args:
            topic: The name of the topic.
            records: The records, in the forms that `Producer.send_many` takes.

        Returns:
            The number of records that were added.

        Raises:
            TopicUnknown: The topic does not exist.
            BufferFull: The buffer had no room within `max_block_ms`.
            WrongUse: The transaction is not open.
        """
        return await self._send_many(topic, records, 0)

    async def _send_many(
        self, topic: str, records: Iterable[Sendable] | AsyncIterator[Sendable], added_count: int
    ) -> int:
        """Continue a call of `send_many` that has added `added_count` records, and return the total."""
        with self._fail_transaction_on_error() as record_producer:
            self._session.note_write(self._end_state)
            record_count = await record_producer._send_many(topic, records, added_count)  # noqa: SLF001
            self._is_empty = self._is_empty and not record_count
            return record_count

    async def commit_offsets(
        self, consumer: GroupConsumer, offsets: Mapping[Any, int | OffsetAndMetadata] | None = None
    ) -> None:
        """Add a consumer's offsets to the transaction, so that they count only if it commits.

        An abort does not rewind the consumer. Close it and create another, which resumes from the
        committed offsets.

        Args:
            consumer: A consumer with a `group` and `auto_commit_ms=None`.
            offsets: The offset of the next record to read for each (topic, number) pair, as an int
                or an `OffsetAndMetadata`. The default covers all records returned so far.

        Raises:
            CommitRefused: The consumer has lost a partition since it read the records.
            WrongUse: The consumer has no `group` or commits automatically, or the transaction is
                not open.
        """
        with self._fail_transaction_on_error():
            if not isinstance(consumer, GroupConsumer):
                raise TypeError(f"consumer is {consumer!r}; give a streamlog.client.Consumer")
            session = self._session
            epoch = self._session.epoch
            transaction_offsets = await consumer._offsets_for_transaction(offsets)  # noqa: SLF001
            for request in transaction_offsets.requests:
                if self.outcome != "open":
                    raise WrongUse("the transaction was aborted during commit_offsets")
                session.note_write(self._end_state)
                self._is_empty = False
                request.transactional_id = session.name
                request.epoch.CopyFrom(epoch)
                await session.group_coordinator_router.call(
                    request.group, request, StageOffsetsResponse
                )
            self._staged_offsets.append(transaction_offsets)

    async def resolve(self) -> bool:
        """Ask the coordinator for an outcome that is still unknown.

        Use it after TransactionOutcomeUnknown, or after the commit was interrupted. The call repeats
        the request to commit, so it commits a transaction that is still open at the coordinator.

        Returns:
            True if the transaction is committed, and False if it is aborted.

        Raises:
            TransactionOutcomeUnknown: The coordinator did not answer, or no longer knows.
            WrongUse: The transaction's block has not ended.
        """
        self._loop_guard.check()
        if self.outcome == "open":
            raise WrongUse("the transaction has not ended; call resolve() after its `with` block")
        if self.outcome == "unknown":
            await self._session.wait_for_coordinator_calls()
        if self.outcome == "unknown":
            raise self._not_committed_error()
        self._notify_consumers_of_commit()
        return self.outcome == "committed"
