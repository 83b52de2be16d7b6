"""Applies the rules of declarations and deletions to a draft of the catalog.

Invariant: a command that raises StreamlogError has changed nothing.
Invariant: no entry outlives its virtual host, its exchange, its queue or its member.
"""

from __future__ import annotations

import json
from typing import Final

from streamlog.messaging.catalog.state import Stored, encode_entry
from streamlog.messaging.catalog.topology import Topology, in_order, unknown_queue
from streamlog.messaging.v1 import catalog_pb2 as pb
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.arguments import (
    DELAYED_TYPE,
    exchange_options,
    header_conditions,
    queue_options,
)
from streamlog.model.messaging.conditions import binding_condition
from streamlog.model.messaging.entries import (
    EXCHANGE,
    KINDS,
    QUEUE,
    Binding,
    Entry,
    Exchange,
    Leftover,
    LiveRoute,
    Member,
    Queue,
    VirtualHost,
    key_of,
)
from streamlog.model.messaging.names import DEFAULT_VHOST, forwarder_name
from streamlog.model.shares import Shares

ENTRIES_MAX: Final = 100_000
STORED_QUEUES_MAX: Final = 12_000
"""The most stored queues of a cluster. With its reserve, it fits the default number of coordinators."""
ENTRY_BYTES: Final = 128
ENTRY_WORDS: Final = 8
"""An entry's weight grows by 1 for this many words of a binding key, and for each ENTRY_BYTES."""


def locked(queue: Queue) -> StreamlogError:
    """Return the QUEUE_LOCKED error for a queue that is exclusive to another connection."""
    why = f"cannot obtain exclusive access to locked queue {queue.name!r} in vhost {queue.vhost!r}"
    hint = "another connection owns it, or it was declared with another value of 'exclusive'"
    return StreamlogError(Reason.QUEUE_LOCKED, f"{why}: {hint}")


class Draft:
    """The leader's working copy of the catalog, including changes that are not committed yet.

    Discard it if a change fails to commit.
    """

    def __init__(self, stored: Stored) -> None:
        self.version, self.topology = stored.version, Topology(stored.entries())
        self._shares, self._stored = Shares(ENTRIES_MAX), Shares(STORED_QUEUES_MAX)
        for each in self.topology.entries.values():
            self._charge_owner(each)
        self._put: dict[bytes, Entry] = {}
        self._removed: dict[bytes, None] = {}

    def take_change(self, version_min: int) -> pb.Change:
        """Return the changes since the last call as one record.

        The version rises only if there are any.
        """
        previous, put = self.version, map(encode_entry, in_order(self._put.values()))
        if self._put or self._removed:
            self.version = max(previous + 1, version_min)
        change = pb.Change(
            previous=previous, version=self.version, removed=list(self._removed), put=list(put)
        )
        self._put, self._removed = {}, {}
        return change

    def decide(self, action: pb.Action, entry: Entry) -> bool:
        """Apply a command to the draft, and return whether it has changed anything."""
        known = self.topology.entries.get(key := key_of(entry))
        if isinstance(entry, Binding) and isinstance(known, Binding) and known.stamp:
            if entry.stamp < known.stamp:  # The command was held up, or its hub was deposed.
                return False
            if action == pb.ACTION_DECLARE:
                action, entry = pb.ACTION_UPDATE, known._replace(stamp=entry.stamp)
        if action == pb.ACTION_DECLARE:
            return self._declare(entry, known)
        if known is None or getattr(known, "queue_id", 0) != getattr(entry, "queue_id", 0):
            return False
        if isinstance(entry, Queue) and isinstance(known, Queue) and action != pb.ACTION_DELETE:
            return self._change_queue(action, entry, known)
        if action == pb.ACTION_UPDATE:
            self._add(entry)
        elif (
            action == pb.ACTION_DELETE_IF_UNUSED
            and isinstance(known, Exchange)
            and known.key in self.topology.matchers
        ):
            why = f"exchange {known.name!r} in vhost {known.vhost!r} in use: it has bindings"
            raise StreamlogError(Reason.DECLARATION_CONFLICT, why)
        else:
            self._remove(key)
        return True

    def _change_queue(self, action: pb.Action, entry: Queue, known: Queue) -> bool:
        """Update, fence or conditionally delete a queue, and return whether it has changed.

        Only the fields that the action concerns are taken from `entry`, because the caller's copy may
        be out of date.
        """
        if action == pb.ACTION_UPDATE:
            self._add(entry._replace(ends_when_empty=known.ends_when_empty, fence=known.fence))
        elif action == pb.ACTION_FENCE and entry.ends_when_empty == known.ends_when_empty:
            self._add(known._replace(fence=entry.fence))
        elif action == pb.ACTION_DELETE_IF_UNUSED and entry.fence == known.fence != 0:
            self._remove(key_of(known))
        else:
            return False
        return True

    def _keep(self, queue: Entry | None) -> None:
        """Stop a Redis list from being deleted when empty, because a client has declared or bound it.

        Unlike a Redis client, that client would not create the queue again.
        """
        if isinstance(queue, Queue) and queue.ends_when_empty:
            self._add(queue._replace(ends_when_empty=False, fence=0))

    def _declare(self, entry: Entry, known: Entry | None) -> bool:
        """Add an entry unless an equivalent one exists, and return whether it was added."""
        if isinstance(entry, Exchange):
            known = self.topology.exchange(entry.vhost, entry.name)
        elif isinstance(entry, VirtualHost) and entry.name == DEFAULT_VHOST:
            known = entry
        elif isinstance(entry, LiveRoute) and entry != known:
            # The route's number of subscribers has changed.
            known = None
        declared = _terms(entry)
        if known is not None:
            _check_equivalent(entry, declared, known)
            if isinstance(entry, Queue) and not entry.ends_when_empty:
                self._keep(known)
            return False
        added = [entry]
        if isinstance(entry, Exchange) and entry.type == DELAYED_TYPE:
            name = forwarder_name(entry.name)
            added.append(
                Queue(entry.vhost, name, self.version, forward_to=entry.name, owner=entry.owner)
            )
        for each in added:
            self._check_parents(each)
            self._check_room(each)
        for each in added:
            self._add(each)
        if isinstance(entry, Binding) and entry.kind == QUEUE:
            self._keep(self.topology.queues[entry.vhost, entry.destination])
        return True

    def _check_parents(self, entry: Entry) -> None:
        """Raise StreamlogError unless everything that a new entry depends on exists and is valid."""
        topology = self.topology
        if isinstance(entry, Exchange | Queue | Binding | LiveRoute):
            topology.require_vhost(entry.vhost)
        if (
            isinstance(entry, Queue | LiveRoute)
            and entry.member
            and key_of(Member(entry.member)) not in topology.entries
        ):
            why = f"node {entry.node} has lost contact with the messaging catalog"
            raise StreamlogError(Reason.LEADER_NOT_AVAILABLE, why)
        if isinstance(entry, Binding):
            source = topology.require_exchange(entry.vhost, entry.source)
            if entry.kind == EXCHANGE:
                topology.require_exchange(entry.vhost, entry.destination)
            elif entry.kind == QUEUE and (entry.vhost, entry.destination) not in topology.queues:
                raise unknown_queue(entry.vhost, entry.destination)
            binding_condition(entry.arguments)
            if exchange_options(source.type, source.arguments).matching_type == "headers":
                header_conditions(entry.arguments)
        elif isinstance(entry, Queue):
            if entry.source_topic:
                topology.require_exchange(entry.vhost, entry.forward_to)
            if not entry.member and key_of(Leftover(entry.stored_name)) in topology.entries:
                why = f"an earlier queue {entry.name!r} is still being deleted"
                raise StreamlogError(Reason.LEADER_NOT_AVAILABLE, why)

    def _check_room(self, entry: Entry) -> None:
        for shares, amount, what in (
            (self._shares, weight(entry), "exchanges, queues and bindings"),
            (self._stored, 1 if _is_stored(entry) else 0, "stored queues"),
        ):
            if not (isinstance(entry, Member) or shares.fits(entry.owner, amount)):
                why = f"the cluster has reached its limit of {shares.limit:,} {what}"
                raise StreamlogError(Reason.CATALOG_FULL, why + shares.explain(entry.owner))

    def _charge_owner(self, entry: Entry) -> None:
        self._shares.take(entry.owner, weight(entry))
        if _is_stored(entry):
            self._stored.take(entry.owner)

    def _refund_owner(self, entry: Entry) -> None:
        self._shares.give(entry.owner, weight(entry))
        if _is_stored(entry):
            self._stored.give(entry.owner)

    def _add(self, entry: Entry) -> None:
        if replaced := self.topology.put(entry):
            self._refund_owner(replaced)
        self._charge_owner(entry)
        self._put[key_of(entry)] = entry

    def _remove(self, first: bytes) -> None:
        """Remove an entry, all that depends on it, and the auto-delete exchanges that it leaves unused."""
        topology, keys = self.topology, [first]
        for key in keys:
            if (entry := topology.remove(key)) is None:
                continue
            self._refund_owner(entry)
            self._put.pop(key, None)
            self._removed[key] = None
            match entry:
                case VirtualHost():
                    keys += topology.children("vhost", entry.name)
                case Member():
                    keys += topology.children("member", entry.member)
                case Exchange():
                    keys += topology.children("source", entry.vhost, entry.name)
                    keys += topology.children(EXCHANGE, entry.vhost, entry.name)
                case Queue():
                    keys += topology.children(QUEUE, entry.vhost, entry.name)
                    if not entry.node:
                        has_topic = not entry.source_topic
                        self._add(
                            Leftover(entry.stored_name, entry.queue_id, has_topic, entry.owner)
                        )
                case Binding() if entry.source_key not in topology.matchers:
                    if (source := topology.exchanges.get(entry.source_key)) and source.auto_delete:
                        keys.append(key_of(source))


def _is_stored(entry: Entry) -> bool:
    return isinstance(entry, Queue) and not entry.node


def weight(entry: Entry) -> int:
    """Return how much an entry counts against ENTRIES_MAX."""
    if isinstance(entry, LiveRoute):  # Each node limits its own.
        return 0
    words = entry.key.count(".") if isinstance(entry, Binding) else 0
    return 1 + len(encode_entry(entry)) // ENTRY_BYTES + words // ENTRY_WORDS


def _terms(entry: Entry) -> dict[str, object]:
    """Validate a declaration, and return the options that a redeclaration must repeat exactly."""
    if not isinstance(entry, Exchange | Queue):
        return {}
    flags = {"durable": entry.durable, "auto_delete": entry.auto_delete}
    if isinstance(entry, Queue):
        return {**flags, **queue_options(entry.arguments).by_argument()}
    matching, alternate = exchange_options(entry.type, entry.arguments)
    arguments = {"alternate-exchange": alternate, "x-delayed-type": matching}
    return {"type": entry.type, **flags, "internal": entry.internal, **arguments}


def _check_equivalent(entry: Entry, declared: dict[str, object], known: Entry) -> None:
    if not isinstance(entry, Exchange | Queue):
        return
    if isinstance(entry, Queue) and isinstance(known, Queue) and entry.session != known.session:
        raise locked(known)
    for name, current in _terms(known).items():
        if declared[name] != current:
            raise StreamlogError(
                Reason.DECLARATION_CONFLICT,
                f"inequivalent arg '{name}' for {KINDS[type(entry)].name} {entry.name!r} in vhost"
                f" {entry.vhost!r}: received {json.dumps(declared[name])} but current is"
                f" {json.dumps(current)}",
            )
