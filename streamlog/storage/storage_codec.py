"""Converts between the store's protobuf messages and the types of the replication layer."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from replication.types import (
    EntryMeta,
    Membership,
    Position,
    Term,
)
from replication.v1.membership_mapping import membership_from_proto, membership_to_proto
from streamlog.storage.v1 import storage_pb2

MembershipsAt = tuple[tuple[Position, Membership], ...]
"""The membership in force at a log's start, then each later one, in ascending offset order."""

LogStartsAt = tuple[tuple[Position, Position], ...]
"""The (entry offset, new start) of each entry that moves a log's start, in ascending offset order.
"""


def encode_memberships(
    memberships: Sequence[tuple[Position, Membership]],
) -> list[storage_pb2.MembershipAt]:
    """Convert memberships to protobuf messages."""
    return [
        storage_pb2.MembershipAt(offset=offset, membership=membership_to_proto(membership))
        for offset, membership in memberships
    ]


def decode_memberships(messages: Iterable[storage_pb2.MembershipAt]) -> MembershipsAt:
    """Convert protobuf messages to memberships."""
    return tuple(
        (Position(message.offset), membership_from_proto(message.membership))
        for message in messages
    )


def log_start_moves_in(entries: Iterable[EntryMeta]) -> LogStartsAt:
    """Return the offset and new start of each entry that moves the log's start."""
    return tuple((entry.base, entry.log_start) for entry in entries if entry.log_start is not None)


def encode_log_starts(log_starts: LogStartsAt) -> list[storage_pb2.LogStartAt]:
    """Convert moves of the log's start to protobuf messages."""
    return [storage_pb2.LogStartAt(offset=offset, start=start) for offset, start in log_starts]


def decode_log_starts(messages: Iterable[storage_pb2.LogStartAt]) -> LogStartsAt:
    """Convert protobuf messages to moves of the log's start."""
    return tuple((Position(message.offset), Position(message.start)) for message in messages)


def pending_log_starts(log_starts: LogStartsAt, start: Position) -> LogStartsAt:
    """Return those moves of the log's start that lie beyond `start`, and so have yet to take effect."""
    return tuple(entry for entry in log_starts if entry[1] > start)


def encode_terms(terms: Sequence[tuple[Term, Position]]) -> list[storage_pb2.TermAt]:
    """Convert a term table to protobuf messages."""
    return [storage_pb2.TermAt(term=term, start_offset=start) for term, start in terms]


def decode_terms(messages: Iterable[storage_pb2.TermAt]) -> tuple[tuple[Term, Position], ...]:
    """Convert protobuf messages to a term table."""
    return tuple((Term(message.term), Position(message.start_offset)) for message in messages)


def rebase_memberships(memberships: MembershipsAt, start: Position) -> MembershipsAt:
    """Return the membership in force at `start`, followed by the later ones."""
    membership_at_start = memberships[0][1]
    later_memberships: list[tuple[Position, Membership]] = []
    for offset, membership in memberships[1:]:
        if offset < start:
            membership_at_start = membership
        else:
            later_memberships.append((offset, membership))
    return ((start, membership_at_start), *later_memberships)
