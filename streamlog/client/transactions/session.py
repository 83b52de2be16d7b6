"""Keeps a producer's epoch for its transactional id, and commits or aborts its transactions.

One background task makes the calls to the transaction coordinator. A caller that is cancelled only
stops waiting for that task, so a commit or an abort that has begun continues.

Invariants:
- An epoch is used for one transaction. The next one begins only after the coordinator has ended it.
- A transaction is reported as aborted only if no request to commit it can have taken effect.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final, Literal, Protocol

from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.errors import (
    ClientError,
    ProducerFenced,
    RecordsLost,
    WrongUse,
    client_defect_error,
    closed_error,
    copy_error,
)
from streamlog.client.groups.coordinator_calls import (
    CoordinatorRouter,
    TransactionCoordinatorRouter,
)
from streamlog.client.produce.partition_queue import ProducerIdentity
from streamlog.client.produce.sender import ProducerSender
from streamlog.client.tasks import Tasks
from streamlog.model.errors import Reason
from streamlog.v1 import transaction_service_pb2 as pb

ABORT_WAIT_S: Final = 5.0
"""How long to wait for the coordinator when a transaction is aborted or its producer is closed."""
RENEW_AFTER_MS: Final = 30_000
"""An id that was unused for this long is initialized again before its next transaction, because it
may have expired. This is half of the lowest `transactional.id.expiration.ms` that nodes allow."""

TransactionOutcome = Literal["open", "committed", "aborted", "unknown"]

_FENCED_REASON = Reason.PRODUCER_FENCED.name
_EXPIRED_ID_REASON = Reason.UNKNOWN_TRANSACTIONAL_ID.name
_FINAL_REASONS: Final = (_FENCED_REASON, _EXPIRED_ID_REASON, Reason.INVALID_TRANSACTION_STATE.name)
"""The error reasons of a commit request after which a retry cannot reveal the transaction's outcome."""


class TransactionProducer(Protocol):
    """The `Producer` without a transactional id that buffers and sends a transaction's records."""

    _sender: ProducerSender

    @property
    def send_nowait(self) -> Callable[..., None]: ...

    async def _send_many(self, topic: str, records: Any, buffered_count: int) -> int: ...

    async def _send_when_room(self, send: Callable[[], None]) -> None: ...

    async def _wait_for_acknowledgements(self) -> None: ...

    async def flush(self) -> None: ...

    async def close(self, timeout_ms: int) -> None: ...


@dataclass(slots=True, eq=False)
class TransactionEndState:
    """The outcome of one transaction, as far as the client knows it."""

    outcome: TransactionOutcome = "open"
    may_have_committed: bool = False
    """Whether a request to commit has failed, but may have taken effect."""
    error: ClientError | None = None
    """Why the commit was not confirmed."""


class TransactionalIdSession:
    """Runs one transaction at a time for a producer that has a transactional id."""

    def __init__(
        self,
        name: str,
        timeout_ms: int,
        metadata: ClusterMetadata,
        make_writer: Callable[[], TransactionProducer],
    ) -> None:
        self.name = name
        self._timeout_ms = timeout_ms
        self._make_record_producer = make_writer
        self.group_coordinator_router = CoordinatorRouter(metadata)
        self._calls = TransactionCoordinatorRouter(metadata)
        self._open_transactions = metadata.environment.open_transactions
        self._transaction_lock = asyncio.Lock()
        self._lock_acquisition_count = 0
        self._stuck_after_s = (timeout_ms + metadata.policy.total_timeout_ms) / 1_000
        """How long a transaction may block the next one before it is considered stuck."""
        self.owner: object = None
        """The task or the thread whose transaction is running."""
        self.epoch = pb.TransactionEpoch()
        self._now_ms, self._epoch_received_ms = metadata.environment.clock.monotonic_ms, 0.0
        """The clock, and the time at which the coordinator returned `epoch`."""
        self.fatal_error: ClientError | None = None
        self._pending_init: pb.InitTransactionsRequest | None = self._init_request(None)
        """The InitTransactions request that must succeed before the next transaction can begin, or None."""
        self._writer: TransactionProducer | None = None
        self._transaction_to_end: TransactionEndState | None = None
        """The state of the transaction that the coordinator must still commit or abort, or None.

        It is set when a transaction first writes, and cleared when the coordinator has ended it.
        """
        self._last_call_error: ClientError | None = None
        self._coordinator_calls_done = asyncio.Event()
        self._coordinator_calls_done.set()
        self._tasks = Tasks(self._on_defect)

    async def acquire_transaction_lock(self, owner: object) -> None:
        """Wait until the earlier transactions have ended. Raises WrongUse if one of them is stuck."""
        while True:
            earlier_acquisition_count = self._lock_acquisition_count
            with suppress(TimeoutError):
                async with asyncio.timeout(
                    self._stuck_after_s if self._transaction_lock.locked() else None
                ):
                    await self._transaction_lock.acquire()
                self.owner = owner
                self._lock_acquisition_count = self._lock_acquisition_count + 1
                return
            if self._lock_acquisition_count == earlier_acquisition_count:
                raise WrongUse(
                    f"another transaction of this producer has been open for {self._stuck_after_s:g} s;"
                    " transactions cannot be nested, not even in another task or thread"
                )

    def release_transaction_lock(self) -> None:
        """Release the lock from `acquire_transaction_lock`, so that the producer's next transaction can begin."""
        self.owner = None
        if self._open_transactions is not None:
            self._open_transactions.discard(self)
        self._transaction_lock.release()

    async def begin(self) -> TransactionProducer:
        """Begin a transaction, and return the producer that will send its records.

        Call `acquire_transaction_lock` first. Raises ClientError.
        """
        is_idle = self._pending_init is None and self._transaction_to_end is None
        if is_idle and self._now_ms() - self._epoch_received_ms >= RENEW_AFTER_MS:
            self._pending_init = self._init_request(self.epoch)
        await self.wait_for_coordinator_calls()
        if error := self.fatal_error or self._last_call_error:
            raise copy_error(error)
        if self._writer is None:
            self._writer = self._make_record_producer()
        identity = ProducerIdentity(self.epoch.producer_id, self.epoch.producer_epoch)
        self._writer._sender.begin_transaction(self.name, identity)  # noqa: SLF001
        if self._open_transactions is not None:
            self._open_transactions.add(self, self._writer)
        return self._writer

    def note_write(self, ending: TransactionEndState) -> None:
        """Note that the open transaction is writing, so it must be ended at the coordinator."""
        self._transaction_to_end = ending

    def note_empty_transaction(self) -> None:
        """Note that the open transaction wrote nothing after all, so no commit request is sent.

        The coordinator would refuse to commit a transaction that it has never seen.
        """
        self._transaction_to_end = None

    def end(self, ending: TransactionEndState, *, commit: bool) -> None:
        """Begin to commit or abort an open transaction."""
        if self._transaction_to_end is ending and self.fatal_error is None:
            ending.outcome = "unknown" if commit else "aborted"
            self.start_coordinator_calls()
        else:
            ending.error = self.fatal_error
            ending.outcome = "committed" if commit and self.fatal_error is None else "aborted"

    def start_coordinator_calls(self) -> None:
        """Start the pending commit, abort or initialization in the background, unless it is running."""
        has_pending_call = self._pending_init or (
            self._transaction_to_end is not None and self._transaction_to_end.outcome != "open"
        )
        if has_pending_call and self._coordinator_calls_done.is_set() and self.fatal_error is None:
            self._coordinator_calls_done.clear()
            self._last_call_error = None
            self._tasks.start(self._make_coordinator_calls())

    async def wait_for_coordinator_calls(self) -> None:
        """Send any pending commit, abort or initialization to the coordinator, and wait for the end.

        This waits for one attempt, which lasts up to the policy's total timeout and may fail.
        """
        self.start_coordinator_calls()
        await self._coordinator_calls_done.wait()

    async def wait_briefly_for_coordinator(self) -> None:
        """Wait up to ABORT_WAIT_S for the running calls to the coordinator."""
        with suppress(TimeoutError):
            async with asyncio.timeout(ABORT_WAIT_S):
                await self._coordinator_calls_done.wait()

    async def close(self) -> None:
        """Abort any open transaction, waiting briefly for the coordinator, and stop all tasks."""
        try:
            if self._transaction_to_end is not None:
                if self._transaction_to_end.outcome == "open":
                    self.end(self._transaction_to_end, commit=False)
                await self.wait_briefly_for_coordinator()
        finally:
            self.fatal_error = self.fatal_error or closed_error("producer")
            await self._tasks.close()
            self._coordinator_calls_done.set()
            await self._discard_record_producer()

    async def _make_coordinator_calls(self) -> None:
        try:
            if (
                self._transaction_to_end is not None
                and self._transaction_to_end.outcome == "unknown"
            ):
                await self._commit(self._transaction_to_end)
            if self._transaction_to_end is not None:
                await self._abort()
            if self._pending_init is not None:
                answer = await self._calls.call(
                    self.name, self._pending_init, pb.InitTransactionsResponse
                )
                self.epoch, self._pending_init, self._epoch_received_ms = (
                    answer.next,
                    None,
                    self._now_ms(),
                )
        except ClientError as error:
            self._last_call_error = error
            if error.reason == _FENCED_REASON:
                self._mark_fenced()
        finally:
            self._coordinator_calls_done.set()

    async def _commit(self, end_state: TransactionEndState) -> None:
        """Ask the coordinator to commit the transaction, and record the outcome in `end_state`.

        After a refusal, the caller must still call `_abort` before the next transaction can begin.
        """

        def note(error: ClientError) -> None:
            end_state.may_have_committed = end_state.may_have_committed or error.indefinite

        try:
            await self._call_end_transaction(commit=True, on_failure=note)
        except ClientError as error:
            end_state.error = error
            if (
                error.reason == Reason.TRANSACTION_TIMED_OUT.name
                or not end_state.may_have_committed
            ):
                end_state.outcome = "aborted"
                if error.retriable:
                    raise  # The abort would only wait for the same coordinator again.
            elif error.reason not in _FINAL_REASONS:
                raise
        else:
            end_state.outcome = "committed"

    async def _abort(self) -> None:
        await self._discard_record_producer()  # Its records must not get into the next transaction.
        try:
            await self._call_end_transaction(commit=False)
        except ClientError as error:
            if error.reason != _EXPIRED_ID_REASON:
                raise
            self._transaction_to_end, self._pending_init = None, self._init_request(self.epoch)

    async def _call_end_transaction(
        self, *, commit: bool, on_failure: Callable[[ClientError], None] | None = None
    ) -> None:
        request = pb.EndTransactionRequest(
            transactional_id=self.name, epoch=self.epoch, commit=commit
        )
        answer = await self._calls.call(
            self.name, request, pb.EndTransactionResponse, on_failure=on_failure
        )
        self.epoch, self._transaction_to_end, self._epoch_received_ms = (
            answer.next,
            None,
            self._now_ms(),
        )
        if not answer.HasField("next"):
            self._mark_fenced()

    async def _discard_record_producer(self) -> None:
        record_producer = self._writer
        self._writer = None
        if record_producer is not None:
            with suppress(RecordsLost):
                await record_producer.close(0)

    def _init_request(
        self, previous_epoch: pb.TransactionEpoch | None
    ) -> pb.InitTransactionsRequest:
        return pb.InitTransactionsRequest(
            transactional_id=self.name, timeout_ms=self._timeout_ms, resumes=previous_epoch
        )

    def _mark_fenced(self) -> None:
        self.fatal_error = ProducerFenced(
            f"a newer producer has taken the transactional id {self.name!r} over; close this one,"
            " and give each running producer an id of its own",
            reason=_FENCED_REASON,
            code=Reason.PRODUCER_FENCED.info.code,
        )

    def _on_defect(self, error: BaseException) -> None:
        self.fatal_error = client_defect_error("producer", error)
        self._coordinator_calls_done.set()
