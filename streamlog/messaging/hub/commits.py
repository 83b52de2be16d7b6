"""Lets a hub hold the messages of a client's transaction until the transaction commits or aborts.

After a commit, the hub keeps the outcome until the client's node has fetched it.
"""

from __future__ import annotations

from typing import Final

from streamlog.messaging.hub.forwards import HubForwards
from streamlog.messaging.hub.rows import (
    ROW_OVERHEAD_BYTES,
    HubMessage,
    HubRows,
    HubTransaction,
    HubWork,
    PendingForward,
)
from streamlog.messaging.hub.subscriptions import HubServices, HubSubscriptions
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import SUBSCRIBERS, CatalogBinding
from streamlog.model.staged_outcome import StagedOutcome, staged_outcome
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.serving.error_mapping import from_proto
from streamlog.v1.error_pb2 import Error

OUTCOME_KEPT_MS: Final = 3_600_000
"""How long a hub keeps the outcome of a transaction for its node to fetch."""


class HubTransactions:
    """Holds the messages that transactions publish through one hub, until each transaction ends.

    Their memory counts against the same limit as the hub's unfinished QoS 2 messages (`HubForwards`).
    """

    def __init__(
        self,
        rows: HubRows,
        forwards: HubForwards,
        subscriptions: HubSubscriptions,
        node: HubServices,
    ) -> None:
        self._rows = rows
        self._forwards = forwards
        self._subscriptions = subscriptions
        self._node = node
        self._memory = forwards.memory
        self.staged: dict[int, tuple[str, HubTransaction]] = {}
        """The transactional id and the messages of each producer id that waits for a marker."""

    def register_row(self, transaction: HubTransaction) -> None:
        """Add a saved transaction to the in-memory indexes, and charge its memory."""
        if transaction.staged:
            writer = (request := pb.StageRequest.FromString(transaction.staged)).writer
            self.staged[writer.producer.producer_id] = writer.transactional_id, transaction
            transaction.size_bytes += _commit_memory_bytes(pb.Commit.FromString(request.commit))
        self._memory.take(transaction.user, transaction.size_bytes)
        self._rows.set_timer(transaction, self._rows.now_ms + OUTCOME_KEPT_MS)

    def delete(self, row: HubTransaction) -> None:
        """Forget a transaction, and free its memory. Messages that it has committed are still sent."""
        self._memory.release(row.user, row.size_bytes)
        self._rows.delete(row)

    def _save_and_register(self, transaction: HubTransaction) -> None:
        self._rows.save(transaction)
        self.register_row(transaction)

    def commit(self, vhost: str, user: str, request: pb.Commit) -> HubWork[int]:
        """Publish all messages of a transaction in one commit of the hub. Raises HUB_FULL.

        Return the number with which `collect_outcome` reports whether all destinations stored them.
        """
        yield from self._check_room(vhost, user, request)
        self._save_and_register(transaction := HubTransaction(user))
        yield from self._send_messages(transaction, vhost, request)
        return transaction.number

    def stage(self, request: pb.StageRequest, serial: int) -> HubWork[int | StreamlogError]:
        """Store a transaction's messages without publishing them, until `end` commits or aborts it.

        Return the number to pass to `collect_outcome`, or the error if the hub has no room.
        """
        producer_id = request.writer.producer.producer_id
        if (
            producer_id in self.staged
            and (staged_transaction := self.staged[producer_id][1]).serial == serial
        ):
            return staged_transaction.number
        yield from self.end(producer_id, serial, commit=False)
        try:
            yield from self._check_room(
                request.vhost, request.user, pb.Commit.FromString(request.commit)
            )
        except StreamlogError as refusal:
            return refusal
        self._save_and_register(
            transaction := HubTransaction(
                request.user, staged=request.SerializeToString(), serial=serial
            )
        )
        return transaction.number

    def end(self, producer_id: int, serial: int, *, commit: bool) -> HubWork[None]:
        """Publish a producer's staged messages if their transaction has committed, or else drop them.

        Messages that an earlier transaction of the producer has staged are dropped too, because the
        marker with that transaction's outcome was lost.
        """
        if producer_id not in self.staged:
            return
        _, transaction = self.staged[producer_id]
        outcome = staged_outcome(transaction.serial, serial, commit=commit)
        if outcome is StagedOutcome.PENDING:
            return
        del self.staged[producer_id]
        if outcome is StagedOutcome.ABORTED:
            self.delete(transaction)
            return
        request = pb.StageRequest.FromString(transaction.staged)
        self._memory.release(transaction.user, transaction.size_bytes - ROW_OVERHEAD_BYTES)
        transaction.staged = b""
        transaction.size_bytes = ROW_OVERHEAD_BYTES
        self._rows.save(transaction)
        yield from self._send_messages(
            transaction, request.vhost, pb.Commit.FromString(request.commit)
        )

    def _check_room(self, vhost: str, user: str, request: pb.Commit) -> HubWork[None]:
        self._node.check_disk(self._rows.hub)
        self._forwards.check_room(user, _commit_memory_bytes(request))
        destination_kinds = [label.partition(":")[0] for label in request.destinations]
        for message in request.messages if SUBSCRIBERS in destination_kinds else ():
            if destination_kinds.index(SUBSCRIBERS) in message.destinations:
                yield from self._subscriptions.check_room(vhost, user, message.record)

    def _send_messages(
        self, transaction: HubTransaction, vhost: str, request: pb.Commit
    ) -> HubWork[None]:
        user = transaction.user
        destinations = [
            CatalogBinding.from_destination_label(vhost, label) for label in request.destinations
        ]
        for commit_message in request.messages:
            message = HubMessage(commit_message.record)
            for destination in map(destinations.__getitem__, commit_message.destinations):
                if destination.kind != SUBSCRIBERS:
                    self._forwards.save_and_register(
                        PendingForward(
                            vhost,
                            destination.kind,
                            destination.destination,
                            user,
                            message,
                            transaction.number,
                        )
                    )
                else:  # Only a retained message could still be refused, and a commit has none.
                    yield from self._subscriptions.publish(
                        vhost, user, commit_message.record, "keep"
                    )
                yield

    def collect_outcome(self, transaction_number: int) -> None:
        """Forget a finished transaction, and raise the error of any destination that refused a message.

        Raise a retriable error instead while the transaction's messages are still being stored.
        """
        if not isinstance(
            transaction := self._rows.by_number.get(transaction_number), HubTransaction
        ):
            raise StreamlogError(
                Reason.INVALID_REQUEST, "the outcome of the commit is no longer known"
            )
        if transaction.forwards or transaction.staged:
            raise leader_unavailable_error("the messages of the transaction are being stored")
        self.delete(transaction)
        if transaction.refusal:
            raise from_proto(Error.FromString(transaction.refusal))


def _commit_memory_bytes(commit: pb.Commit) -> int:
    return sum(
        [
            len(message.destinations) * (len(message.record) + ROW_OVERHEAD_BYTES)
            for message in commit.messages
        ]
    )
