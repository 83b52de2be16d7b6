"""Holds back votes and append responses until the writes that they depend on are fsynced.

Invariant: a message from an earlier term than the replica's is never released, except for a
VoteResponse. If a later leader's truncation was queued while an append response waited, that
response would acknowledge entries that are gone when the write completes.
"""

from __future__ import annotations

from collections.abc import Callable

from replication.raft.messages import Message, VoteResponse
from replication.types import Term, WriteSequence


class MessagesAwaitingFsync:
    """One replica's outgoing Raft messages that must wait until an earlier write is fsynced, in order."""

    __slots__ = ("_messages",)

    def __init__(self) -> None:
        self._messages: list[tuple[WriteSequence, Message]] = []

    def __len__(self) -> int:
        return len(self._messages)

    def hold(self, required_write: WriteSequence, message: Message) -> None:
        """Hold a message back until the write with the sequence number `required_write` is durable."""
        self._messages.append((required_write, message))

    def release(
        self, durable_write: WriteSequence, term: Term, send: Callable[[Message], None]
    ) -> None:
        """Send the messages that waited for `durable_write` or for an earlier write.

        Messages from a term before `term` are dropped, except vote responses.
        """
        if not self._messages:
            return
        messages = self._messages
        self._messages = []
        for required_write, message in messages:
            if message.term < term and not isinstance(message, VoteResponse):
                continue
            if required_write <= durable_write:
                send(message)
            else:
                self._messages.append((required_write, message))

    def clear(self) -> None:
        self._messages.clear()
