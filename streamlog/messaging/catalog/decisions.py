"""Applies the rules of declarations and deletions to a draft of the catalog.

Invariant: a command that raises StreamlogError has changed nothing.
Invariant: no entry outlives its virtual host, its exchange, its queue or its member.
"""

from __future__ import annotations

import json
from typing import Final

from streamlog.messaging.catalog.state import CatalogState, encode_entry
from streamlog.messaging.catalog.topology import Topology, in_dependency_order, unknown_queue_error
from streamlog.messaging.v1 import catalog_pb2 as pb
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.arguments import (
    DELAYED_EXCHANGE_TYPE,
    exchange_options,
    parse_header_binding,
    queue_options,
)
from streamlog.model.messaging.conditions import compile_binding_filter
from streamlog.model.messaging.entries import (
    ENTRY_KINDS,
    EXCHANGE,
    QUEUE,
    CatalogBinding,
    CatalogEntry,
    CatalogExchange,
    CatalogMember,
    CatalogQueue,
    CatalogVirtualHost,
    DeletedQueueStorage,
    LiveRoute,
    entry_key,
)
from streamlog.model.messaging.names import DEFAULT_VHOST, forwarding_queue_name
from streamlog.model.shares import SharedLimit

ENTRIES_MAX: Final = 100_000
STORED_QUEUES_MAX: Final = 12_000
"""The most messaging queues of a cluster that are stored in topics, as opposed to transient ones.

Users who have few queues get a reserve beyond this limit. The total still fits the default number
of queue coordinators.
"""
BYTES_PER_WEIGHT: Final = 128
KEY_WORDS_PER_WEIGHT: Final = 8
"""How many words of a binding key make the binding count as one more entry against ENTRIES_MAX.

Every `BYTES_PER_WEIGHT` bytes of an encoded catalog entry count as one more, too.
"""


def queue_locked_error(queue: CatalogQueue) -> StreamlogError:
    """Return the QUEUE_LOCKED error for a queue that is exclusive to another connection."""
    error_message = (
        f"cannot obtain exclusive access to locked queue {queue.name!r} in vhost {queue.vhost!r}"
    )
    hint = "another connection owns it, or it was declared with another value of 'exclusive'"
    return StreamlogError(Reason.QUEUE_LOCKED, f"{error_message}: {hint}")


class CatalogDraft:
    """The leader's working copy of the catalog, including changes that are not committed yet.

    Discard it if a change fails to commit.
    """

    def __init__(self, stored: CatalogState) -> None:
        self.version = stored.version
        self.topology = Topology(stored.entries())
        self._entry_limit = SharedLimit(ENTRIES_MAX)
        self._stored_queue_limit = SharedLimit(STORED_QUEUES_MAX)
        for entry in self.topology.entries.values():
            self._add_to_owner_usage(entry)
        self._changed_entries: dict[bytes, CatalogEntry] = {}
        self._removed_keys: dict[bytes, None] = {}

    def take_change(self, version_min: int) -> pb.Change:
        """Return the catalog entries put or removed since the last call, as one `Change` record.

        The catalog's version rises only if an entry has changed.
        """
        previous_version = self.version
        encoded_entries = map(encode_entry, in_dependency_order(self._changed_entries.values()))
        if self._changed_entries or self._removed_keys:
            self.version = max(previous_version + 1, version_min)
        change = pb.Change(
            previous=previous_version,
            version=self.version,
            removed=list(self._removed_keys),
            put=list(encoded_entries),
        )
        self._changed_entries = {}
        self._removed_keys = {}
        return change

    def apply_command(self, action: pb.Action, entry: CatalogEntry) -> bool:
        """Apply a command to the draft, and return whether it has changed anything."""
        existing_entry = self.topology.entries.get(key := entry_key(entry))
        if (
            isinstance(entry, CatalogBinding)
            and isinstance(existing_entry, CatalogBinding)
            and existing_entry.stamp
        ):
            if (
                entry.stamp < existing_entry.stamp
            ):  # The command was held up, or its hub was deposed.
                return False
            if action == pb.ACTION_DECLARE:
                action = pb.ACTION_UPDATE
                entry = existing_entry._replace(stamp=entry.stamp)
        if action == pb.ACTION_DECLARE:
            return self._declare(entry, existing_entry)
        if existing_entry is None or getattr(existing_entry, "queue_id", 0) != getattr(
            entry, "queue_id", 0
        ):
            return False
        if (
            isinstance(entry, CatalogQueue)
            and isinstance(existing_entry, CatalogQueue)
            and action != pb.ACTION_DELETE
        ):
            return self._change_queue(action, entry, existing_entry)
        if action == pb.ACTION_UPDATE:
            self._put_entry(entry)
        elif (
            action == pb.ACTION_DELETE_IF_UNUSED
            and isinstance(existing_entry, CatalogExchange)
            and existing_entry.key in self.topology.matchers
        ):
            error_message = f"exchange {existing_entry.name!r} in vhost {existing_entry.vhost!r} in use: it has bindings"
            raise StreamlogError(Reason.DECLARATION_CONFLICT, error_message)
        else:
            self._remove_with_dependents(key)
        return True

    def _change_queue(
        self, action: pb.Action, entry: CatalogQueue, existing_queue: CatalogQueue
    ) -> bool:
        """Update, fence or conditionally delete a queue, and return whether it has changed.

        Only the fields that the action concerns are taken from `entry`, because the caller's copy may
        be out of date.
        """
        if action == pb.ACTION_UPDATE:
            self._put_entry(
                entry._replace(
                    ends_when_empty=existing_queue.ends_when_empty, fence=existing_queue.fence
                )
            )
        elif action == pb.ACTION_FENCE and entry.ends_when_empty == existing_queue.ends_when_empty:
            self._put_entry(existing_queue._replace(fence=entry.fence))
        elif action == pb.ACTION_DELETE_IF_UNUSED and entry.fence == existing_queue.fence != 0:
            self._remove_with_dependents(entry_key(existing_queue))
        else:
            return False
        return True

    def _make_list_permanent(self, queue: CatalogEntry | None) -> None:
        """Turn off the automatic deletion of a Redis list when it is empty.

        This is done when a client of another protocol declares or binds the list's queue. Unlike a
        Redis client, such a client would not create the queue again.
        """
        if isinstance(queue, CatalogQueue) and queue.ends_when_empty:
            self._put_entry(queue._replace(ends_when_empty=False, fence=0))

    def _declare(self, entry: CatalogEntry, existing_entry: CatalogEntry | None) -> bool:
        """Add an entry unless an equivalent one exists, and return whether it was added."""
        if isinstance(entry, CatalogExchange):
            existing_entry = self.topology.exchange(entry.vhost, entry.name)
        elif isinstance(entry, CatalogVirtualHost) and entry.name == DEFAULT_VHOST:
            existing_entry = entry
        elif isinstance(entry, LiveRoute) and entry != existing_entry:
            # The route's number of subscribers has changed.
            existing_entry = None
        declared_options = _declared_options(entry)
        if existing_entry is not None:
            _check_redeclaration_matches(entry, declared_options, existing_entry)
            if isinstance(entry, CatalogQueue) and not entry.ends_when_empty:
                self._make_list_permanent(existing_entry)
            return False
        new_entries = [entry]
        if isinstance(entry, CatalogExchange) and entry.type == DELAYED_EXCHANGE_TYPE:
            name = forwarding_queue_name(entry.name)
            new_entries.append(
                CatalogQueue(
                    entry.vhost, name, self.version, forward_to=entry.name, owner=entry.owner
                )
            )
        for new_entry in new_entries:
            self._check_dependencies(new_entry)
            self._check_limits(new_entry)
        for new_entry in new_entries:
            self._put_entry(new_entry)
        if isinstance(entry, CatalogBinding) and entry.kind == QUEUE:
            self._make_list_permanent(self.topology.queues[entry.vhost, entry.destination])
        return True

    def _check_dependencies(self, entry: CatalogEntry) -> None:
        """Raise StreamlogError unless everything that a new entry depends on exists and is valid."""
        topology = self.topology
        if isinstance(entry, CatalogExchange | CatalogQueue | CatalogBinding | LiveRoute):
            topology.require_vhost(entry.vhost)
        if (
            isinstance(entry, CatalogQueue | LiveRoute)
            and entry.member
            and entry_key(CatalogMember(entry.member)) not in topology.entries
        ):
            error_message = f"node {entry.node} has lost contact with the messaging catalog"
            raise StreamlogError(Reason.LEADER_NOT_AVAILABLE, error_message)
        if isinstance(entry, CatalogBinding):
            source = topology.require_exchange(entry.vhost, entry.source)
            if entry.kind == EXCHANGE:
                topology.require_exchange(entry.vhost, entry.destination)
            elif entry.kind == QUEUE and (entry.vhost, entry.destination) not in topology.queues:
                raise unknown_queue_error(entry.vhost, entry.destination)
            compile_binding_filter(entry.arguments)
            if exchange_options(source.type, source.arguments).matching_type == "headers":
                parse_header_binding(entry.arguments)
        elif isinstance(entry, CatalogQueue):
            if entry.source_topic:
                topology.require_exchange(entry.vhost, entry.forward_to)
            if (
                not entry.member
                and entry_key(DeletedQueueStorage(entry.stored_name)) in topology.entries
            ):
                error_message = f"an earlier queue {entry.name!r} is still being deleted"
                raise StreamlogError(Reason.LEADER_NOT_AVAILABLE, error_message)

    def _check_limits(self, entry: CatalogEntry) -> None:
        for shared_limit, amount, limit_description in (
            (self._entry_limit, entry_weight(entry), "exchanges, queues and bindings"),
            (self._stored_queue_limit, 1 if _is_stored_queue(entry) else 0, "stored queues"),
        ):
            if not (isinstance(entry, CatalogMember) or shared_limit.may_take(entry.owner, amount)):
                error_message = f"the cluster has reached its limit of {shared_limit.limit:,} {limit_description}"
                raise StreamlogError(
                    Reason.CATALOG_FULL,
                    error_message + shared_limit.describe_user_share(entry.owner),
                )

    def _add_to_owner_usage(self, entry: CatalogEntry) -> None:
        self._entry_limit.take(entry.owner, entry_weight(entry))
        if _is_stored_queue(entry):
            self._stored_queue_limit.take(entry.owner)

    def _remove_from_owner_usage(self, entry: CatalogEntry) -> None:
        self._entry_limit.release(entry.owner, entry_weight(entry))
        if _is_stored_queue(entry):
            self._stored_queue_limit.release(entry.owner)

    def _put_entry(self, entry: CatalogEntry) -> None:
        if replaced_entry := self.topology.put(entry):
            self._remove_from_owner_usage(replaced_entry)
        self._add_to_owner_usage(entry)
        self._changed_entries[entry_key(entry)] = entry

    def _remove_with_dependents(self, root_key: bytes) -> None:
        """Remove an entry, all that depends on it, and the auto-delete exchanges that it leaves unused."""
        topology = self.topology
        keys_to_remove = [root_key]
        for key in keys_to_remove:
            if (entry := topology.remove(key)) is None:
                continue
            self._remove_from_owner_usage(entry)
            self._changed_entries.pop(key, None)
            self._removed_keys[key] = None
            match entry:
                case CatalogVirtualHost():
                    keys_to_remove += topology.dependent_keys("vhost", entry.name)
                case CatalogMember():
                    keys_to_remove += topology.dependent_keys("member", entry.member)
                case CatalogExchange():
                    keys_to_remove += topology.dependent_keys("source", entry.vhost, entry.name)
                    keys_to_remove += topology.dependent_keys(EXCHANGE, entry.vhost, entry.name)
                case CatalogQueue():
                    keys_to_remove += topology.dependent_keys(QUEUE, entry.vhost, entry.name)
                    if not entry.node:
                        has_topic = not entry.source_topic
                        self._put_entry(
                            DeletedQueueStorage(
                                entry.stored_name, entry.queue_id, has_topic, entry.owner
                            )
                        )
                case CatalogBinding() if entry.source_key not in topology.matchers:
                    if (
                        source_exchange := topology.exchanges.get(entry.source_key)
                    ) and source_exchange.auto_delete:
                        keys_to_remove.append(entry_key(source_exchange))


def _is_stored_queue(entry: CatalogEntry) -> bool:
    return isinstance(entry, CatalogQueue) and not entry.node


def entry_weight(entry: CatalogEntry) -> int:
    """Return how much a catalog entry counts against the catalog's size limit, ENTRIES_MAX."""
    if isinstance(entry, LiveRoute):  # Each node limits its own.
        return 0
    key_dot_count = entry.key.count(".") if isinstance(entry, CatalogBinding) else 0
    return 1 + len(encode_entry(entry)) // BYTES_PER_WEIGHT + key_dot_count // KEY_WORDS_PER_WEIGHT


def _declared_options(entry: CatalogEntry) -> dict[str, object]:
    """Validate a declaration, and return the options that a redeclaration must repeat exactly."""
    if not isinstance(entry, CatalogExchange | CatalogQueue):
        return {}
    flags = {"durable": entry.durable, "auto_delete": entry.auto_delete}
    if isinstance(entry, CatalogQueue):
        return {**flags, **queue_options(entry.arguments).by_argument_name()}
    matching_type, alternate_exchange = exchange_options(entry.type, entry.arguments)
    arguments = {"alternate-exchange": alternate_exchange, "x-delayed-type": matching_type}
    return {"type": entry.type, **flags, "internal": entry.internal, **arguments}


def _check_redeclaration_matches(
    entry: CatalogEntry, declared_options: dict[str, object], existing_entry: CatalogEntry
) -> None:
    if not isinstance(entry, CatalogExchange | CatalogQueue):
        return
    if (
        isinstance(entry, CatalogQueue)
        and isinstance(existing_entry, CatalogQueue)
        and entry.session != existing_entry.session
    ):
        raise queue_locked_error(existing_entry)
    for name, current_value in _declared_options(existing_entry).items():
        if declared_options[name] != current_value:
            raise StreamlogError(
                Reason.DECLARATION_CONFLICT,
                f"inequivalent arg '{name}' for {ENTRY_KINDS[type(entry)].name} {entry.name!r} in vhost"
                f" {entry.vhost!r}: received {json.dumps(declared_options[name])} but current is"
                f" {json.dumps(current_value)}",
            )
