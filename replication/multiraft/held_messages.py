"""Holds back votes and append responses until the writes that they depend on are fsynced.

Invariant: a message from an earlier term than the replica's is never released, except for a
VoteResponse. If a later leader's truncation was queued while an append response waited, that
response would acknowledge entries that are gone when the write completes.
"""

from __future__ import annotations

from collections.abc import Callable

from replication.raft.messages import Message, VoteResponse
from replication.types import Term, WriteSequence


class HeldMessages:
    """The messages of one replica that wait for a write, in the order of their effects."""

    __slots__ = ("_held",)

    def __init__(self) -> None:
        self._held: list[tuple[WriteSequence, Message]] = []

    def __len__(self) -> int:
        return len(self._held)

    def hold(self, after: WriteSequence, message: Message) -> None:
        """Keep a message until `after` is durable."""
        self._held.append((after, message))

    def release(self, durable: WriteSequence, term: Term, send: Callable[[Message], None]) -> None:
        """Send the messages that waited for `durable` or an earlier write, and drop stale ones."""
        if not self._held:
            return
        held, self._held = self._held, []
        for after, message in held:
            if message.term < term and not isinstance(message, VoteResponse):
                continue
            if after <= durable:
                send(message)
            else:
                self._held.append((after, message))

    def clear(self) -> None:
        self._held.clear()
