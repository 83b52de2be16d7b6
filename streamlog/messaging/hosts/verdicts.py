"""Answers confirmed settlements, whose clients wait to learn whether they took effect.

An ordinary acknowledgement counts even after the message has gone to another consumer. A confirmed
settlement does not. Its protobuf message is named `Verdict`.

Invariant: a settlement is confirmed only after its commit, and after its dead letter is stored.
"""

from __future__ import annotations

from collections.abc import Container, Iterable

from streamlog.messaging.hosts.consumers import Attachment
from streamlog.messaging.hosts.store import Store, Taken
from streamlog.messaging.v1 import links_pb2 as pb
from streamlog.model.messaging.deaths import with_given_headers
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.values import Table
from streamlog.v1.record_pb2 import Record


class Verdicts:
    """The confirmed settlements of one queue that have not been answered yet."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._open: dict[bytes, tuple[Attachment | None, bytes]] = {}
        """The link that sent each settlement, and the headers for its dead letter, by receipt."""

    def admit(self, sender: Attachment, update: pb.Update) -> None:
        """Add an update's confirmed settlements to its ordinary ones, or report their messages as lost.

        This may be repeated.
        """
        lost = []
        for each in update.verdicts:
            if each.outcome and self._store.is_taken(each.receipt):
                getattr(update, each.outcome).append(each.receipt)
                self._open[each.receipt] = sender, each.headers
            elif each.outcome:
                sender.held.pop(each.receipt, None)
                lost.append(each.receipt)
            each.outcome = ""
        if lost and not self._store.has_ended:
            sender.send(pb.CarryResponse(link=sender.link, lost=lost))

    def explain(self, receipts: Iterable[bytes], headers: Table) -> None:
        """Add headers to the dead letters of messages that the host itself is about to reject."""
        self._open |= dict.fromkeys(receipts, (None, Envelope(headers=headers).record(b"")))

    def letter_of(self, taken: Taken) -> Record:
        """Return a message's record, with the headers that its consumer added when it rejected it."""
        if not (headers := self._open.get(taken.receipt, (None, b""))[1]):
            return taken.record
        given = Envelope.of(Record.FromString(headers)).headers or {}
        message = with_given_headers(Envelope.of(taken.record), given)
        return Record.FromString(message.record(taken.record.value))

    def answer(self, receipts: Iterable[bytes], lost: Container[bytes] = ()) -> None:
        """Confirm the settlements of these messages after the next commit.

        Messages that still wait to be dead-lettered are left for a later call.
        """
        responses: dict[Attachment, pb.CarryResponse] = {}
        for receipt in receipts:
            if receipt in self._open and not self._store.is_taken(receipt):
                if (to := self._open.pop(receipt)[0]) is None:
                    continue
                response = responses.setdefault(to, pb.CarryResponse(link=to.link))
                (response.lost if receipt in lost else response.committed).append(receipt)

        def send() -> None:
            if not self._store.has_ended:
                for to, response in responses.items():
                    to.send(response)

        if responses:
            self._store.when_committed(send, at_once=True)
