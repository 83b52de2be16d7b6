"""A producer's hold on its transactional id: its epoch, and the end of each transaction.

One background task makes the calls to the coordinator. A caller that is cancelled only stops waiting
for that task, so a commit or an abort that has begun goes on.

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
    closed,
    copy_of,
    defect,
)
from streamlog.client.groups.coordinator_calls import CoordinatorCalls, TransactionCalls
from streamlog.client.produce.partition_queue import ProducerIdentity
from streamlog.client.produce.sender import Sender
from streamlog.client.tasks import Tasks
from streamlog.model.errors import Reason
from streamlog.v1 import transaction_service_pb2 as pb

ABORT_WAIT_S: Final = 5.0
"""How long a failed block, or `close`, waits for the coordinator."""
RENEW_AFTER_MS: Final = 30_000
"""An id that was unused for this long is initialized again before its next transaction, because it
may have expired. This is half of the lowest `transactional.id.expiration.ms` that nodes allow."""

Outcome = Literal["open", "committed", "aborted", "unknown"]

_FENCED, _EXPIRED = Reason.PRODUCER_FENCED.name, Reason.UNKNOWN_TRANSACTIONAL_ID.name
_FINAL: Final = (_FENCED, _EXPIRED, Reason.INVALID_TRANSACTION_STATE.name)
"""After these refusals of a commit, the coordinator will never know more about the transaction."""


class Writer(Protocol):
    """The `Producer` without a transactional id that buffers and sends a transaction's records."""

    _sender: Sender

    @property
    def send_nowait(self) -> Callable[..., None]: ...

    async def send_many(self, topic: str, records: Any) -> int: ...

    async def _when_room(self, send: Callable[[], None]) -> None: ...

    async def flush(self) -> None: ...

    async def close(self, timeout_ms: int) -> None: ...


@dataclass(slots=True, eq=False)
class Ending:
    """The outcome of one transaction, as far as the client knows it."""

    outcome: Outcome = "open"
    is_doubtful: bool = False
    """Whether a request to commit has failed, but may have taken effect."""
    error: ClientError | None = None
    """Why the commit was not confirmed."""


class Session:
    """Runs one transaction at a time for a producer that has a transactional id."""

    def __init__(
        self,
        name: str,
        timeout_ms: int,
        metadata: ClusterMetadata,
        make_writer: Callable[[], Writer],
    ) -> None:
        self.name, self._timeout_ms, self._make_writer = name, timeout_ms, make_writer
        self.group_calls, self._calls = CoordinatorCalls(metadata), TransactionCalls(metadata)
        self._turn, self._turns_taken = asyncio.Lock(), 0
        self._turn_s = (timeout_ms + metadata.policy.total_timeout_ms) / 1_000
        """How long a transaction may block the next one before it is considered stuck."""
        self.owner: object = None
        """The task or the thread whose transaction is running."""
        self.epoch = pb.TransactionEpoch()
        self._now_ms, self._used_ms = metadata.environment.clock.monotonic_ms, 0.0
        """The clock, and the time at which the coordinator returned `epoch`."""
        self.fatal: ClientError | None = None
        self._init: pb.InitTransactionsRequest | None = self._init_request(None)
        """The request that must succeed before the next transaction, if there is one."""
        self._writer: Writer | None = None
        self._ending: Ending | None = None
        """The transaction that has written with `epoch`, until the coordinator has ended it."""
        self._failure: ClientError | None = None
        self._idle = asyncio.Event()
        self._idle.set()
        self._tasks = Tasks(self._on_defect)

    async def take_turn(self, owner: object) -> None:
        """Wait until the earlier transactions have ended. Raises WrongUse if one of them is stuck."""
        while True:
            turns_taken = self._turns_taken
            with suppress(TimeoutError):
                async with asyncio.timeout(self._turn_s if self._turn.locked() else None):
                    await self._turn.acquire()
                self.owner, self._turns_taken = owner, self._turns_taken + 1
                return
            if self._turns_taken == turns_taken:
                raise WrongUse(
                    f"another transaction of this producer has been open for {self._turn_s:g} s;"
                    " transactions cannot be nested, not even in another task or thread"
                )

    def pass_turn(self) -> None:
        """Let the next transaction begin."""
        self.owner = None
        self._turn.release()

    async def begin(self) -> Writer:
        """Begin a transaction, and return its writer. Call `take_turn` first. Raises ClientError."""
        is_idle = self._init is None and self._ending is None
        if is_idle and self._now_ms() - self._used_ms >= RENEW_AFTER_MS:
            self._init = self._init_request(self.epoch)
        await self.settled()
        if error := self.fatal or self._failure:
            raise copy_of(error)
        if self._writer is None:
            self._writer = self._make_writer()
        identity = ProducerIdentity(self.epoch.producer_id, self.epoch.producer_epoch)
        self._writer._sender.begin_transaction(self.name, identity)  # noqa: SLF001
        return self._writer

    def writes(self, ending: Ending) -> None:
        """Note that the open transaction writes, so that the coordinator must end it."""
        self._ending = ending

    def wrote_nothing(self) -> None:
        """Note that the transaction is empty after all, as the coordinator would refuse its commit."""
        self._ending = None

    def end(self, ending: Ending, *, commit: bool) -> None:
        """Begin to commit or abort an open transaction."""
        if self._ending is ending and self.fatal is None:
            ending.outcome = "unknown" if commit else "aborted"
            self.settle()
        else:
            ending.error = self.fatal
            ending.outcome = "committed" if commit and self.fatal is None else "aborted"

    def settle(self) -> None:
        """Start the pending commit, abort or initialization in the background, unless it is running."""
        is_due = self._init or (self._ending is not None and self._ending.outcome != "open")
        if is_due and self._idle.is_set() and self.fatal is None:
            self._idle.clear()
            self._failure = None
            self._tasks.start(self._settle())

    async def settled(self) -> None:
        """Start the pending calls to the coordinator, and wait for that one attempt to end.

        The attempt lasts up to the total timeout.
        """
        self.settle()
        await self._idle.wait()

    async def settled_briefly(self) -> None:
        """Wait up to ABORT_WAIT_S for the running calls to the coordinator."""
        with suppress(TimeoutError):
            async with asyncio.timeout(ABORT_WAIT_S):
                await self._idle.wait()

    async def close(self) -> None:
        """Abort the open transaction if the coordinator answers soon, and stop."""
        try:
            if self._ending is not None:
                if self._ending.outcome == "open":
                    self.end(self._ending, commit=False)
                await self.settled_briefly()
        finally:
            self.fatal = self.fatal or closed("producer")
            await self._tasks.close()
            self._idle.set()
            await self._discard_writer()

    async def _settle(self) -> None:
        try:
            if self._ending is not None and self._ending.outcome == "unknown":
                await self._commit(self._ending)
            if self._ending is not None:
                await self._abort()
            if self._init is not None:
                answer = await self._calls.call(self.name, self._init, pb.InitTransactionsResponse)
                self.epoch, self._init, self._used_ms = answer.next, None, self._now_ms()
        except ClientError as error:
            self._failure = error
            if error.reason == _FENCED:
                self._fence()
        finally:
            self._idle.set()

    async def _commit(self, ending: Ending) -> None:
        """Commit the transaction. If the coordinator refuses, `_abort` must still end the epoch."""

        def note(error: ClientError) -> None:
            ending.is_doubtful = ending.is_doubtful or error.indefinite

        try:
            await self._end(commit=True, on_failure=note)
        except ClientError as error:
            ending.error = error
            if error.reason == Reason.TRANSACTION_TIMED_OUT.name or not ending.is_doubtful:
                ending.outcome = "aborted"
                if error.retriable:
                    raise  # The abort would only wait for the same coordinator again.
            elif error.reason not in _FINAL:
                raise
        else:
            ending.outcome = "committed"

    async def _abort(self) -> None:
        await self._discard_writer()  # Its records must not get into the next transaction.
        try:
            await self._end(commit=False)
        except ClientError as error:
            if error.reason != _EXPIRED:
                raise
            self._ending, self._init = None, self._init_request(self.epoch)

    async def _end(
        self, *, commit: bool, on_failure: Callable[[ClientError], None] | None = None
    ) -> None:
        request = pb.EndTransactionRequest(
            transactional_id=self.name, epoch=self.epoch, commit=commit
        )
        answer = await self._calls.call(
            self.name, request, pb.EndTransactionResponse, on_failure=on_failure
        )
        self.epoch, self._ending, self._used_ms = answer.next, None, self._now_ms()
        if not answer.HasField("next"):
            self._fence()

    async def _discard_writer(self) -> None:
        writer, self._writer = self._writer, None
        if writer is not None:
            with suppress(RecordsLost):
                await writer.close(0)

    def _init_request(self, resumes: pb.TransactionEpoch | None) -> pb.InitTransactionsRequest:
        return pb.InitTransactionsRequest(
            transactional_id=self.name, timeout_ms=self._timeout_ms, resumes=resumes
        )

    def _fence(self) -> None:
        self.fatal = ProducerFenced(
            f"a newer producer has taken the transactional id {self.name!r} over; close this one,"
            " and give each running producer an id of its own",
            reason=_FENCED,
            code=Reason.PRODUCER_FENCED.info.code,
        )

    def _on_defect(self, error: BaseException) -> None:
        self.fatal = defect("producer", error)
        self._idle.set()
