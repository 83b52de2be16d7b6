"""Converts users, API keys, roles, ACLs and quotas to and from protobuf messages."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from streamlog.model.access.access_mapping import access_entry_from_proto, access_entry_to_proto
from streamlog.model.access.entries import AccessEntry
from streamlog.v1 import access_service_pb2 as pb


def entries_to_proto(entries: Iterable[AccessEntry]) -> list[pb.AccessEntry]:
    """Convert access entries, such as users and ACLs, to protobuf messages in the same order."""
    return [access_entry_to_proto(entry) for entry in entries]


def entries_from_proto(messages: Iterable[pb.AccessEntry]) -> tuple[AccessEntry, ...]:
    """Convert protobuf messages to access entries, such as users and ACLs.

    Raises ValueError for an unknown kind of entry, because skipping it might drop an ACL that denies.
    """
    entries = []
    for message in messages:
        if (entry := access_entry_from_proto(message)) is None:
            raise ValueError("an entry is not a user, API key, role member, ACL or quota")
        entries.append(entry)
    return tuple(entries)


def by_key_to_proto(entries: Mapping[str, AccessEntry]) -> list[pb.AccessEntry]:
    """Convert a dictionary of access entries to a list of protobuf messages, sorted by key."""
    return entries_to_proto(entries[key] for key in sorted(entries))


def by_key_from_proto(messages: Iterable[pb.AccessEntry]) -> dict[str, AccessEntry]:
    """Convert protobuf messages to a dictionary of access entries, indexed by each entry's `key`."""
    return {entry.key: entry for entry in entries_from_proto(messages)}
