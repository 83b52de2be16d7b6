"""Keeps a transaction's messages at a hub until it ends, and its outcome until its node fetches it."""

from __future__ import annotations

from typing import Final

from streamlog.messaging.hub.forwards import Forwards
from streamlog.messaging.hub.rows import (
    ROW_BYTES,
    Commit,
    Forward,
    Message,
    Rows,
    Work,
)
from streamlog.messaging.hub.subscriptions import Subscriptions, Surroundings
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import SUBSCRIBERS, Binding
from streamlog.partitions.leader_calls import unavailable
from streamlog.serving.error_mapping import from_proto
from streamlog.v1.error_pb2 import Error

UNCOLLECTED_MS: Final = 3_600_000
"""How long a hub keeps the outcome of a transaction for its node to fetch."""


class Commits:
    """The transactions that one hub takes part in. They share the memory limit of its forwards."""

    def __init__(
        self, rows: Rows, forwards: Forwards, subscriptions: Subscriptions, node: Surroundings
    ) -> None:
        self._rows, self._forwards, self._subscriptions = rows, forwards, subscriptions
        self._node, self._memory = node, forwards.memory
        self.staged: dict[int, tuple[str, Commit]] = {}
        """The transactional id and the messages of each producer id that waits for a marker."""

    def index(self, row: Commit) -> None:
        """Add a saved transaction to the in-memory indexes, and charge its memory."""
        if row.staged:
            writer = (request := pb.StageRequest.FromString(row.staged)).writer
            self.staged[writer.producer.producer_id] = writer.transactional_id, row
            row.size_bytes += _size_bytes(pb.Commit.FromString(request.commit))
        self._memory.take(row.user, row.size_bytes)
        self._rows.remind(row, self._rows.now_ms + UNCOLLECTED_MS)

    def release(self, row: Commit) -> None:
        """Delete a transaction's row. Its messages still go to all their destinations."""
        self._memory.give(row.user, row.size_bytes)
        self._rows.delete(row)

    def _add(self, row: Commit) -> None:
        self._rows.save(row)
        self.index(row)

    def commit(self, vhost: str, user: str, told: pb.Commit) -> Work[int]:
        """Commit a transaction's messages in one step, and return a number for `collect`.

        Raises HUB_FULL.
        """
        yield from self._check_commit(vhost, user, told)
        self._add(commit := Commit(user))
        yield from self._send(commit, vhost, told)
        return commit.number

    def stage(self, request: pb.StageRequest, serial: int) -> Work[int | StreamlogError]:
        """Keep messages until their transaction ends. Return a number for `collect`, or a refusal."""
        producer_id = request.writer.producer.producer_id
        if producer_id in self.staged and (known := self.staged[producer_id][1]).serial == serial:
            return known.number
        yield from self.end(producer_id, serial, commit=False)
        try:
            yield from self._check_commit(
                request.vhost, request.user, pb.Commit.FromString(request.commit)
            )
        except StreamlogError as refusal:
            return refusal
        self._add(row := Commit(request.user, staged=request.SerializeToString(), serial=serial))
        return row.number

    def end(self, producer_id: int, serial: int, *, commit: bool) -> Work[None]:
        """Apply a transaction's outcome. An earlier staged one has lost its marker, and is aborted."""
        if producer_id not in self.staged or self.staged[producer_id][1].serial > serial:
            return
        _, row = self.staged.pop(producer_id)
        if not (commit and row.serial == serial):
            self.release(row)
            return
        request = pb.StageRequest.FromString(row.staged)
        self._memory.give(row.user, row.size_bytes - ROW_BYTES)
        row.staged, row.size_bytes = b"", ROW_BYTES
        self._rows.save(row)
        yield from self._send(row, request.vhost, pb.Commit.FromString(request.commit))

    def _check_commit(self, vhost: str, user: str, told: pb.Commit) -> Work[None]:
        self._node.check_disk(self._rows.hub)
        self._forwards.check_room(user, _size_bytes(told))
        places = [each.partition(":")[0] for each in told.destinations]
        for each in told.messages if SUBSCRIBERS in places else ():
            if places.index(SUBSCRIBERS) in each.destinations:
                yield from self._subscriptions.check_room(vhost, user, each.record)

    def _send(self, commit: Commit, vhost: str, told: pb.Commit) -> Work[None]:
        user = commit.user
        places = [Binding.from_destination_label(vhost, each) for each in told.destinations]
        for each in told.messages:
            message = Message(each.record)
            for to in map(places.__getitem__, each.destinations):
                if to.kind != SUBSCRIBERS:
                    self._forwards.add(
                        Forward(vhost, to.kind, to.destination, user, message, commit.number)
                    )
                else:  # Only a retained message could still be refused, and a commit has none.
                    yield from self._subscriptions.publish(vhost, user, each.record, "keep")
                yield

    def collect(self, number: int) -> None:
        """Forget a finished transaction, and raise any destination's refusal.

        A retriable error means that its messages are still being stored.
        """
        if not isinstance(commit := self._rows.all.get(number), Commit):
            raise StreamlogError(
                Reason.INVALID_REQUEST, "the outcome of the commit is no longer known"
            )
        if commit.forwards or commit.staged:
            raise unavailable("the messages of the transaction are being stored")
        self.release(commit)
        if commit.refusal:
            raise from_proto(Error.FromString(commit.refusal))


def _size_bytes(commit: pb.Commit) -> int:
    return sum(
        [len(each.destinations) * (len(each.record) + ROW_BYTES) for each in commit.messages]
    )
