"""Declares and deletes the exchanges, queues and bindings of one virtual host, for one caller.

Declarations may be repeated, and deleting something that does not exist succeeds. The methods wait
through failovers, and raise StreamlogError.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from replication.ports import Call
from streamlog.messaging.catalog.decisions import locked
from streamlog.messaging.catalog.topology import Topology, unknown_queue
from streamlog.messaging.core import Core
from streamlog.messaging.guard import (
    NATIVE_QUEUE,
    PATTERN,
    Guard,
    check_owner,
    check_topic,
    source_of,
)
from streamlog.messaging.hosts.fences import delete_sealed
from streamlog.messaging.v1 import catalog_pb2 as catalog
from streamlog.messaging.v1 import links_pb2 as pb
from streamlog.messaging.waiting import is_temporary, retrying
from streamlog.model.access.entries import ANY
from streamlog.model.access.rules import Usage
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging import names
from streamlog.model.messaging.arguments import (
    arguments_text,
    check_new_queue,
    exchange_options,
    queue_options,
)
from streamlog.model.messaging.entries import (
    EXCHANGE,
    QUEUE,
    TOPIC,
    Binding,
    Entry,
    Exchange,
    Queue,
    VirtualHost,
    key_of,
)
from streamlog.model.messaging.features import features_of_entry
from streamlog.model.messaging.values import Table
from streamlog.partitions.leader_calls import unavailable
from streamlog.queues.topics import require_topics

COUNT_S: Final = 10.0
"""How long a deletion waits for a queue's message count. After that, it proceeds without the count."""

_Use = tuple[str, str, str]
"""A verb, a kind of resource and a name, for which a permission is checked."""


class QueueCounts(NamedTuple):
    """A queue's name, and how many ready messages and consumers it has."""

    name: str
    messages: int
    consumers: int


class Definitions:
    """The operations on one virtual host's exchanges, queues and bindings, for a client or an operator.

    `id` is 0 for an operator. A client's `Session` has a random one.
    """

    id = 0

    def __init__(self, core: Core, call: Call, vhost: str) -> None:
        names.check_name("virtual host", vhost)
        self.core, self.vhost = core, vhost
        self.guard = Guard(call, vhost, core.view, core.access)

    async def create_vhost(self) -> bool:
        """Create the virtual host, and return whether it is new."""
        await self._begin(("create or delete", "virtual host", ANY))
        if not self.vhost:
            raise StreamlogError(Reason.INVALID_REQUEST, "a virtual host needs a name")
        if self.vhost not in self.core.mirror.topology.vhosts:  # A hub may have missed a deletion.
            await self.core.uplinks.review(self.core.uplinks.directory.hubs[1:], "a virtual host")
        return await self._change(catalog.ACTION_DECLARE, VirtualHost(self.vhost, self.guard.user))

    async def delete_vhost(self) -> bool:
        """Delete the virtual host with everything in it, and return whether it existed."""
        await self._begin(("create or delete", "virtual host", ANY))
        if self.vhost == names.DEFAULT_VHOST:
            raise StreamlogError(Reason.RESOURCE_RESERVED, "the virtual host '/' cannot be deleted")
        return await self._change(catalog.ACTION_DELETE, VirtualHost(self.vhost))

    # Exchanges.

    async def declare_exchange(
        self,
        name: str,
        type_: str,
        *,
        durable: bool = True,
        auto_delete: bool = False,
        internal: bool = False,
        arguments: Table | None = None,
    ) -> bool:
        """Create an exchange unless an equivalent one exists, and return whether it is new."""
        text, uses = arguments_text(arguments), [("declare", EXCHANGE, name)]
        if (alternate := exchange_options(type_, text).alternate_exchange) is not None:
            uses += [("take from", EXCHANGE, name), _feeding(EXCHANGE, alternate)]
        await self._begin(*uses)
        if not name or name not in names.BUILT_IN:
            _check_not_reserved(EXCHANGE, name)
        flags = durable, auto_delete, internal
        exchange = Exchange(self.vhost, name, type_, *flags, text, self.guard.user)
        is_new = await self._change(catalog.ACTION_DECLARE, exchange)
        delays = self.core.mirror.topology.queues.get((self.vhost, names.forwarder_name(name)))
        if delays is not None:
            await self._count(delays)  # This makes the host create the delay queue's topic.
        return is_new

    async def check_exchange(self, name: str) -> None:
        """Raise UNKNOWN_EXCHANGE unless the exchange exists."""
        (await self._begin(("look at", EXCHANGE, name))).require_exchange(self.vhost, name)

    async def delete_exchange(self, name: str, *, if_unused: bool = False) -> bool:
        """Delete an exchange with its bindings, and return whether it existed."""
        await self._begin(("delete", EXCHANGE, name))
        _check_not_reserved(EXCHANGE, name)
        action = catalog.ACTION_DELETE_IF_UNUSED if if_unused else catalog.ACTION_DELETE
        return await self._change(action, Exchange(self.vhost, name, "", False, arguments=""))

    # Queues.

    async def declare_queue(
        self,
        name: str,
        *,
        durable: bool = True,
        exclusive: bool = False,
        auto_delete: bool = False,
        arguments: Table | None = None,
    ) -> QueueCounts:
        """Create a queue unless an equivalent one exists. An empty name is replaced by a new one."""
        if name.startswith((names.NATIVE_PREFIX, names.TOPIC_PREFIX, names.REPLY_TO)):
            return await self.count(name)  # Programs declare whatever they use.
        random, mirror, guard = self.core.random, self.core.mirror, self.guard
        given, name = name, name or f"{names.GENERATED_PREFIX}{random.getrandbits(96):024x}"
        options, uses = queue_options(text := arguments_text(arguments)), list[_Use]()
        if options.dead_letter_exchange is not None:
            uses.append(("take from", QUEUE, name))
        if options.dead_letter_exchange:
            uses.append(("send to", EXCHANGE, options.dead_letter_exchange))
        topology = await self._begin(("declare", QUEUE, name), *uses)
        if options.type == "quorum" and (exclusive or auto_delete or not (durable and given)):
            why = "must be durable and have a name, and cannot be exclusive or auto-delete"
            raise StreamlogError(Reason.INVALID_REQUEST, f"the quorum queue {given!r} {why}")
        queue = Queue(self.vhost, name, 0, durable and not exclusive, auto_delete, text)
        queue = queue._replace(session=self.id if exclusive else 0, owner=guard.user)
        if exclusive or (auto_delete and not durable):
            queue = queue._replace(node=mirror.caller.node, member=mirror.caller.member)
        if given and queue.key not in topology.queues:
            _check_not_reserved(QUEUE, name)
        if uses:
            queue = queue._replace(owner_roles=guard.roles)
        return await self.create_queue(queue, uses)

    async def create_queue(self, queue: Queue, uses: Sequence[_Use] = ()) -> QueueCounts:
        """Create a queue whose name and permissions have been checked. Adapters do not call this."""
        mirror = self.core.mirror
        if queue.key not in mirror.topology.queues:
            check_new_queue(queue.arguments, is_transient=bool(queue.node))

        async def attempt() -> QueueCounts:
            if (known := mirror.topology.queues.get(queue.key)) is None and not queue.node:
                self.core.storage.check_unused(queue)
            elif known and known.session not in (0, self.id):
                await self._count(known)  # If its node is dead, this waits for its removal.
            new = queue._replace(queue_id=self.core.random.getrandbits(63) + 1)
            is_new = await self._change(catalog.ACTION_DECLARE, new)
            if (known := mirror.topology.queues.get(queue.key)) is None:
                raise unknown_queue(queue.vhost, queue.name)
            await self._adopt(known, uses)
            try:
                return await self._count(known)
            except StreamlogError as error:
                if is_new and not is_temporary(error):  # The queue's topic cannot be created.
                    await mirror.execute(catalog.ACTION_DELETE, new)
                raise

        return await retrying(lambda: _again_if_deleted(attempt))

    async def count(self, name: str) -> QueueCounts:
        """Return the counts of an existing queue, which also postpones its expiry."""
        if name.startswith(names.TOPIC_PREFIX):
            await self._begin(("send to", TOPIC, topic := name.removeprefix(names.TOPIC_PREFIX)))
            await require_topics(self.core.view, [topic])
            return QueueCounts(name, 0, 0)
        if name == names.REPLY_TO:
            return QueueCounts(name, 0, 1)
        if node_id := names.node_of_reply_queue(name):
            return await self._count(Queue(self.vhost, name, node=node_id))
        return await self._count(await self.find(name, "look at", may_be_native=True))

    async def purge(self, name: str) -> int:
        """Drop a queue's ready messages, and return their number."""
        queue = await self.find(name, "take from")
        purged = await self.core.destinations.link(queue).call(query=pb.QUERY_PURGE)
        self.guard.changed("Purge", queue)
        return purged.messages

    async def delete_queue(
        self, name: str, *, if_unused: bool = False, if_empty: bool = False
    ) -> int:
        """Delete a queue, and return the number of ready messages that it had."""
        topology, messages = await self._begin(("delete", QUEUE, name)), 0
        if (self.vhost, name) not in topology.queues:
            return 0
        await self.guard.wait(Usage.CHANGE)
        queue, seal = self._usable(topology, name), pb.Seal(if_unused=if_unused, if_empty=if_empty)
        if if_unused or if_empty:
            messages = await retrying(lambda: self._delete_if(queue, seal))
            self.guard.changed("Delete", queue)
            return messages
        with suppress(StreamlogError):
            messages = (await self.core.destinations.link(queue).call(COUNT_S, seal=seal)).messages
        self.guard.changed("Delete", queue)
        await self.core.mirror.execute(catalog.ACTION_DELETE, queue)
        return messages

    async def _delete_if(self, queue: Queue, seal: pb.Seal) -> int:
        mirror, sealed = self.core.mirror, pb.CarryResponse()
        try:
            sealed = await self.core.destinations.link(queue).call(seal=seal)
            await delete_sealed(mirror, queue, sealed.fence)
        except StreamlogError as error:
            if error.reason is not Reason.UNKNOWN_QUEUE:
                raise
            await mirror.execute(catalog.ACTION_UNSPECIFIED)  # This node's copy may be behind.
        if (known := mirror.topology.queues.get(queue.key)) and known.queue_id == queue.queue_id:
            raise unavailable(f"queue {queue.name!r} moved to another node during its deletion")
        return sealed.messages

    async def find(self, name: str, verb: str, *, may_be_native: bool = False) -> Queue:
        """Return a queue, after checking the caller's permission for a verb such as "take from"."""
        if not (may_be_native and name.startswith(names.NATIVE_PREFIX)):
            return self._usable(await self._begin((verb, QUEUE, name)), name)
        native = name.removeprefix(names.NATIVE_PREFIX)
        await self._begin(("take from", NATIVE_QUEUE, native))
        if native.startswith((names.STORED_PREFIX, names.REPLY_TO)):
            why = f"the native queue {native!r} may belong to another queue; use that queue's name"
            raise StreamlogError(Reason.RESOURCE_RESERVED, why)
        return Queue(names.DEFAULT_VHOST, name)

    def _usable(self, topology: Topology, name: str) -> Queue:
        """Return a queue. Raises UNKNOWN_QUEUE, or QUEUE_LOCKED if it is exclusive to another session."""
        queue = topology.require_queue(self.vhost, name)
        if queue.session not in (0, self.id):
            raise locked(queue)
        return queue

    async def _count(self, queue: Queue) -> QueueCounts:
        counted = await self.core.destinations.link(queue).call(query=pb.QUERY_COUNT)
        return QueueCounts(queue.name, counted.messages, counted.consumers)

    # Bindings.

    async def bind(
        self, source: str, kind: str, destination: str, key: str, arguments: Table | None = None
    ) -> bool:
        """Bind a QUEUE, an EXCHANGE or a TOPIC to an exchange, and return whether the binding is new.

        A source or a destination with TOPIC_PREFIX names a topic.
        """
        entry, uses = await self._binding(source, kind, destination, key, arguments)
        await require_topics(self.core.view, [name for _, of, name in uses if of == TOPIC])
        is_new = key_of(entry) not in self.core.mirror.topology.entries
        if isinstance(entry, Queue):
            await self.create_queue(entry, uses)
            return is_new
        await self._change(catalog.ACTION_DECLARE, entry)
        known = self.core.mirror.topology.entries.get(key_of(entry))
        if isinstance(known, Binding) and known.kind == TOPIC:
            await self._adopt(known, uses)
        return is_new

    async def unbind(
        self, source: str, kind: str, destination: str, key: str, arguments: Table | None = None
    ) -> bool:
        """Delete a binding, and return whether it existed."""
        entry, _ = await self._binding(source, kind, destination, key, arguments)
        known = self.core.mirror.topology.entries.get(key_of(entry), entry)
        return await self._change(catalog.ACTION_DELETE, known)

    async def bindings(self, exchange: str, queue: str) -> list[Binding]:
        """Return the bindings from an exchange to a queue.

        The caller must be allowed to see the queue.
        """
        await self.find(queue, "look at")
        found = self.core.mirror.topology.bindings_to(self.vhost, queue)
        return sorted(each for each in found if each.source == exchange)

    async def _binding(
        self, source: str, kind: str, destination: str, key: str, arguments: Table | None
    ) -> tuple[Binding | Queue, list[_Use]]:
        """Validate a binding, and return its catalog entry and the permissions that it needs.

        If the source is a topic, the entry is an internal queue that forwards the topic to the
        exchange.
        """
        names.check_name("binding key", key)
        if destination.startswith(names.TOPIC_PREFIX):
            kind, destination = TOPIC, destination.removeprefix(names.TOPIC_PREFIX)
        origin = TOPIC if source.startswith(names.TOPIC_PREFIX) else EXCHANGE
        source, guard = source.removeprefix(names.TOPIC_PREFIX), self.guard
        uses = [("take from", origin, source), ("send to", kind, destination)]
        if origin == EXCHANGE:
            uses = [("take from", *source_of(source, key)), _feeding(kind, destination)]
        topology = await self._begin(*uses)
        for _, of, name in uses:
            if of == TOPIC:
                check_topic(name)
            elif of == EXCHANGE and not name:
                _check_not_reserved(of, name)
            elif of == QUEUE and (self.vhost, name) in topology.queues:
                self._usable(topology, name)
        if origin == EXCHANGE:
            text = arguments_text(arguments)
            roles = guard.roles if kind == TOPIC else ()
            return Binding(
                self.vhost, source, kind, destination, key, text, guard.user, roles
            ), uses
        if kind != EXCHANGE or key not in ("", "#") or arguments:
            why = "can be bound only to an exchange, with the key '' or '#' and without arguments"
            raise StreamlogError(Reason.INVALID_REQUEST, f"the topic {source} {why}")
        queue = Queue(self.vhost, names.forwarder_name(destination, source), owner=guard.user)
        feeds = queue._replace(forward_to=destination, source_topic=source, owner_roles=guard.roles)
        return feeds, uses

    # The steps that all operations share.

    async def _begin(self, *uses: _Use) -> Topology:
        """Check the names, the call quota and the permissions, and return an up-to-date catalog."""
        for _, kind, name in uses:
            names.check_name(kind, name)
            if kind == QUEUE:
                names.check_not_native(name)
        await self.guard.wait(Usage.CALL, 1)
        for each in uses:
            self.guard.check(*each)
        return await self.core.current()

    async def _change(self, action: catalog.Action, entry: Entry) -> bool:
        """Run and audit a catalog command within the quota, and return whether it had an effect."""
        verb = "Declare" if action == catalog.ACTION_DECLARE else "Delete"
        if (
            action == catalog.ACTION_DECLARE
            and key_of(entry) not in self.core.mirror.topology.entries
        ):
            for feature, version in features_of_entry(entry):
                self.core.require_version(feature, version)
        await self.guard.wait(Usage.CHANGE)
        try:
            has_changed = await self.core.mirror.execute(action, entry)
        except StreamlogError as error:
            self.guard.changed(verb, entry, error.reason.name)
            raise
        if has_changed:
            self.guard.changed(verb, entry)
        return has_changed

    async def _adopt(self, known: Queue | Binding, uses: Sequence[_Use]) -> None:
        """Make the caller an entry's owner if the present owner has lost a needed permission."""
        with suppress(StreamlogError):
            for each in uses:
                check_owner(self.core.view, known, *each)
            return
        adopted = known._replace(owner=self.guard.user, owner_roles=self.guard.roles)
        await self.core.mirror.execute(catalog.ACTION_UPDATE, adopted)
        self.guard.changed("Adopt", adopted)


def _feeding(kind: str, name: str) -> _Use:
    """Return the permission that is needed to forward messages with any routing key to a destination."""
    is_by_key = (kind, name) == (EXCHANGE, names.TOPIC_EXCHANGE)
    return ("send to", PATTERN, "#") if is_by_key else ("send to", kind, name)


async def _again_if_deleted(attempt: Callable[[], Awaitable[QueueCounts]]) -> QueueCounts:
    """Run an attempt to declare a queue, and turn a concurrent deletion into a retriable error."""
    try:
        return await attempt()
    except StreamlogError as error:
        if error.reason is Reason.UNKNOWN_QUEUE:
            raise unavailable("the queue was deleted while it was being declared") from None
        raise


def _check_not_reserved(kind: str, name: str) -> None:
    if not name:
        why = "operation not permitted on the default exchange"
        raise StreamlogError(Reason.RESOURCE_RESERVED, why)
    for prefix in filter(name.startswith, names.RESERVED_PREFIXES):
        why = f"{kind} name {name!r} contains reserved prefix '{prefix}*'"
        raise StreamlogError(Reason.RESOURCE_RESERVED, why)
