"""Declares and deletes the exchanges, queues and bindings of one virtual host, for one caller.

Declarations may be repeated, and deleting something that does not exist succeeds. The methods wait
through failovers, and raise StreamlogError.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from replication.ports import IncomingCall
from streamlog.messaging.catalog.decisions import queue_locked_error
from streamlog.messaging.catalog.topology import Topology, unknown_queue_error
from streamlog.messaging.core import MessagingCore
from streamlog.messaging.guard import (
    BINDING_KEY,
    NATIVE_QUEUE,
    AccessGuard,
    binding_source_resource,
    check_bindable_topic,
    check_owner_permission,
)
from streamlog.messaging.hosts.fences import delete_queue_unless_cancelled
from streamlog.messaging.v1 import catalog_pb2 as catalog
from streamlog.messaging.v1 import links_pb2 as pb
from streamlog.messaging.waiting import is_temporary_error, retrying
from streamlog.model.access.entries import ANY
from streamlog.model.access.rules import QuotaKind
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging import names
from streamlog.model.messaging.arguments import (
    check_new_queue,
    exchange_options,
    queue_options,
    serialize_arguments,
)
from streamlog.model.messaging.entries import (
    EXCHANGE,
    QUEUE,
    TOPIC,
    CatalogBinding,
    CatalogEntry,
    CatalogExchange,
    CatalogQueue,
    CatalogVirtualHost,
    entry_key,
)
from streamlog.model.messaging.features import features_of_entry
from streamlog.model.messaging.values import Table
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.queues.topics import require_topics

COUNT_TIMEOUT_S: Final = 10.0
"""How long a deletion waits for a queue's message count. After that, it proceeds without the count."""

_RequiredPermission = tuple[str, str, str]
"""A verb, a kind of resource and a name, for which a permission is checked."""


class QueueCounts(NamedTuple):
    """A queue's name, and how many ready messages and consumers it has."""

    name: str
    messages: int
    consumers: int


class VirtualHostOperations:
    """Declares, deletes and inspects one virtual host's exchanges, queues and bindings for one caller.

    The attribute `id` names the caller as the owner of exclusive queues. It is 0 for an operator, and
    random for a client's `MessagingSession`.
    """

    id = 0

    def __init__(self, core: MessagingCore, call: IncomingCall, vhost: str) -> None:
        names.check_name("virtual host", vhost)
        self.core = core
        self.vhost = vhost
        self.guard = AccessGuard(call, vhost, core.view, core.access)

    async def create_vhost(self) -> bool:
        """Create the virtual host, and return whether it is new."""
        await self._authorize(("create or delete", "virtual host", ANY))
        if not self.vhost:
            raise StreamlogError(Reason.INVALID_REQUEST, "a virtual host needs a name")
        if self.vhost not in self.core.mirror.topology.vhosts:  # A hub may have missed a deletion.
            await self.core.hub_clients.wait_for_cleanup(
                self.core.hub_clients.directory.hub_numbers[1:], "a virtual host"
            )
        return await self._execute_and_audit(
            catalog.ACTION_DECLARE, CatalogVirtualHost(self.vhost, self.guard.user)
        )

    async def delete_vhost(self) -> bool:
        """Delete the virtual host with everything in it, and return whether it existed."""
        await self._authorize(("create or delete", "virtual host", ANY))
        if self.vhost == names.DEFAULT_VHOST:
            raise StreamlogError(Reason.RESOURCE_RESERVED, "the virtual host '/' cannot be deleted")
        return await self._execute_and_audit(catalog.ACTION_DELETE, CatalogVirtualHost(self.vhost))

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
        arguments_json = serialize_arguments(arguments)
        required_permissions = [("declare", EXCHANGE, name)]
        if (
            alternate_exchange := exchange_options(type_, arguments_json).alternate_exchange
        ) is not None:
            required_permissions += [
                ("take from", EXCHANGE, name),
                _permission_to_forward(EXCHANGE, alternate_exchange),
            ]
        await self._authorize(*required_permissions)
        if not name or name not in names.BUILT_IN_EXCHANGES:
            _check_not_reserved(EXCHANGE, name)
        flags = durable, auto_delete, internal
        exchange = CatalogExchange(self.vhost, name, type_, *flags, arguments_json, self.guard.user)
        is_new = await self._execute_and_audit(catalog.ACTION_DECLARE, exchange)
        delay_queue = self.core.mirror.topology.queues.get(
            (self.vhost, names.forwarding_queue_name(name))
        )
        if delay_queue is not None:
            await self._fetch_counts(
                delay_queue
            )  # This makes the host create the delay queue's topic.
        return is_new

    async def check_exchange_exists(self, name: str) -> None:
        """Raise UNKNOWN_EXCHANGE unless the exchange exists."""
        (await self._authorize(("look at", EXCHANGE, name))).require_exchange(self.vhost, name)

    async def delete_exchange(self, name: str, *, if_unused: bool = False) -> bool:
        """Delete an exchange with its bindings, and return whether it existed."""
        await self._authorize(("delete", EXCHANGE, name))
        _check_not_reserved(EXCHANGE, name)
        action = catalog.ACTION_DELETE_IF_UNUSED if if_unused else catalog.ACTION_DELETE
        return await self._execute_and_audit(
            action, CatalogExchange(self.vhost, name, "", False, arguments="")
        )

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
        if name.startswith((names.NATIVE_PREFIX, names.TOPIC_PREFIX, names.DIRECT_REPLY_TO)):
            return await self.count_queue(name)  # Programs declare whatever they use.
        random = self.core.random
        mirror = self.core.mirror
        guard = self.guard
        requested_name = name
        name = name or f"{names.GENERATED_PREFIX}{random.getrandbits(96):024x}"
        options, required_permissions = (
            queue_options(arguments_json := serialize_arguments(arguments)),
            list[_RequiredPermission](),
        )
        if options.dead_letter_exchange is not None:
            required_permissions.append(("take from", QUEUE, name))
        if options.dead_letter_exchange:
            required_permissions.append(("send to", EXCHANGE, options.dead_letter_exchange))
        topology = await self._authorize(("declare", QUEUE, name), *required_permissions)
        if options.type == "quorum" and (
            exclusive or auto_delete or not (durable and requested_name)
        ):
            requirement = "must be durable and have a name, and cannot be exclusive or auto-delete"
            raise StreamlogError(
                Reason.INVALID_REQUEST, f"the quorum queue {requested_name!r} {requirement}"
            )
        queue = CatalogQueue(
            self.vhost, name, 0, durable and not exclusive, auto_delete, arguments_json
        )
        queue = queue._replace(session=self.id if exclusive else 0, owner=guard.user)
        if exclusive or (auto_delete and not durable):
            queue = queue._replace(node=mirror.caller.node, member=mirror.caller.member)
        if requested_name and queue.key not in topology.queues:
            _check_not_reserved(QUEUE, name)
        if required_permissions:
            queue = queue._replace(owner_roles=guard.roles)
        return await self.create_queue(queue, required_permissions)

    async def create_queue(
        self, queue: CatalogQueue, uses: Sequence[_RequiredPermission] = ()
    ) -> QueueCounts:
        """Create a queue whose name and permissions the caller has already checked.

        Protocol adapters call `declare_queue` instead.
        """
        mirror = self.core.mirror
        if queue.key not in mirror.topology.queues:
            check_new_queue(queue.arguments, is_transient=bool(queue.node))

        async def attempt() -> QueueCounts:
            if (existing_queue := mirror.topology.queues.get(queue.key)) is None and not queue.node:
                self.core.storage.check_topic_available(queue)
            elif existing_queue and existing_queue.session not in (0, self.id):
                await self._fetch_counts(
                    existing_queue
                )  # If its node is dead, this waits for its removal.
            new_queue = queue._replace(queue_id=self.core.random.getrandbits(63) + 1)
            is_new = await self._execute_and_audit(catalog.ACTION_DECLARE, new_queue)
            if (existing_queue := mirror.topology.queues.get(queue.key)) is None:
                raise unknown_queue_error(queue.vhost, queue.name)
            await self._adopt_if_owner_denied(existing_queue, uses)
            try:
                return await self._fetch_counts(existing_queue)
            except StreamlogError as error:
                if is_new and not is_temporary_error(error):  # The queue's topic cannot be created.
                    await mirror.execute(catalog.ACTION_DELETE, new_queue)
                raise

        return await retrying(lambda: _make_deletion_retriable(attempt))

    async def count_queue(self, name: str) -> QueueCounts:
        """Return an existing queue's numbers of ready messages and of consumers.

        This counts as a use of the queue, and so postpones its `x-expires` deletion.
        """
        if name.startswith(names.TOPIC_PREFIX):
            await self._authorize(
                ("send to", TOPIC, topic := name.removeprefix(names.TOPIC_PREFIX))
            )
            await require_topics(self.core.view, [topic])
            return QueueCounts(name, 0, 0)
        if name == names.DIRECT_REPLY_TO:
            return QueueCounts(name, 0, 1)
        if node_id := names.node_of_reply_queue(name):
            return await self._fetch_counts(CatalogQueue(self.vhost, name, node=node_id))
        return await self._fetch_counts(await self.find_queue(name, "look at", may_be_native=True))

    async def purge_queue(self, name: str) -> int:
        """Drop a queue's ready messages, and return their number."""
        queue = await self.find_queue(name, "take from")
        purge_response = await self.core.destinations.link_to(queue).call(query=pb.QUERY_PURGE)
        self.guard.record_change("Purge", queue)
        return purge_response.messages

    async def delete_queue(
        self, name: str, *, if_unused: bool = False, if_empty: bool = False
    ) -> int:
        """Delete a queue, and return the number of ready messages that it had."""
        topology = await self._authorize(("delete", QUEUE, name))
        ready_message_count = 0
        if (self.vhost, name) not in topology.queues:
            return 0
        await self.guard.wait_for_quota(QuotaKind.CHANGE)
        queue = self._require_accessible_queue(topology, name)
        seal_request = pb.Seal(if_unused=if_unused, if_empty=if_empty)
        if if_unused or if_empty:
            ready_message_count = await retrying(
                lambda: self._delete_conditionally(queue, seal_request)
            )
            self.guard.record_change("Delete", queue)
            return ready_message_count
        with suppress(StreamlogError):
            ready_message_count = (
                await self.core.destinations.link_to(queue).call(COUNT_TIMEOUT_S, seal=seal_request)
            ).messages
        self.guard.record_change("Delete", queue)
        await self.core.mirror.execute(catalog.ACTION_DELETE, queue)
        return ready_message_count

    async def _delete_conditionally(self, queue: CatalogQueue, seal_request: pb.Seal) -> int:
        mirror = self.core.mirror
        seal_response = pb.CarryResponse()
        try:
            seal_response = await self.core.destinations.link_to(queue).call(seal=seal_request)
            await delete_queue_unless_cancelled(mirror, queue, seal_response.fence)
        except StreamlogError as error:
            if error.reason is not Reason.UNKNOWN_QUEUE:
                raise
            await mirror.execute(catalog.ACTION_UNSPECIFIED)  # This node's copy may be behind.
        if (
            existing_queue := mirror.topology.queues.get(queue.key)
        ) and existing_queue.queue_id == queue.queue_id:
            raise leader_unavailable_error(
                f"queue {queue.name!r} moved to another node during its deletion"
            )
        return seal_response.messages

    async def find_queue(
        self, name: str, verb: str, *, may_be_native: bool = False
    ) -> CatalogQueue:
        """Return a queue, after checking the caller's permission for a verb such as "take from"."""
        if not (may_be_native and name.startswith(names.NATIVE_PREFIX)):
            return self._require_accessible_queue(await self._authorize((verb, QUEUE, name)), name)
        native_name = name.removeprefix(names.NATIVE_PREFIX)
        await self._authorize(("take from", NATIVE_QUEUE, native_name))
        if native_name.startswith((names.STORED_PREFIX, names.DIRECT_REPLY_TO)):
            error_message = f"the native queue {native_name!r} may belong to another queue; use that queue's name"
            raise StreamlogError(Reason.RESOURCE_RESERVED, error_message)
        return CatalogQueue(names.DEFAULT_VHOST, name)

    def _require_accessible_queue(self, topology: Topology, name: str) -> CatalogQueue:
        """Return a queue. Raises UNKNOWN_QUEUE, or QUEUE_LOCKED if it is exclusive to another session."""
        queue = topology.require_queue(self.vhost, name)
        if queue.session not in (0, self.id):
            raise queue_locked_error(queue)
        return queue

    async def _fetch_counts(self, queue: CatalogQueue) -> QueueCounts:
        count_response = await self.core.destinations.link_to(queue).call(query=pb.QUERY_COUNT)
        return QueueCounts(queue.name, count_response.messages, count_response.consumers)

    # Bindings.

    async def bind(
        self, source: str, kind: str, destination: str, key: str, arguments: Table | None = None
    ) -> bool:
        """Bind a QUEUE, an EXCHANGE or a TOPIC to an exchange, and return whether the binding is new.

        A source or a destination with TOPIC_PREFIX names a topic.
        """
        entry, required_permissions = await self._prepare_binding(
            source, kind, destination, key, arguments
        )
        await require_topics(
            self.core.view,
            [name for _, resource_kind, name in required_permissions if resource_kind == TOPIC],
        )
        is_new = entry_key(entry) not in self.core.mirror.topology.entries
        if isinstance(entry, CatalogQueue):
            await self.create_queue(entry, required_permissions)
            return is_new
        await self._execute_and_audit(catalog.ACTION_DECLARE, entry)
        existing_entry = self.core.mirror.topology.entries.get(entry_key(entry))
        if isinstance(existing_entry, CatalogBinding) and existing_entry.kind == TOPIC:
            await self._adopt_if_owner_denied(existing_entry, required_permissions)
        return is_new

    async def unbind(
        self, source: str, kind: str, destination: str, key: str, arguments: Table | None = None
    ) -> bool:
        """Delete a binding, and return whether it existed."""
        entry, _ = await self._prepare_binding(source, kind, destination, key, arguments)
        existing_entry = self.core.mirror.topology.entries.get(entry_key(entry), entry)
        return await self._execute_and_audit(catalog.ACTION_DELETE, existing_entry)

    async def list_bindings(self, exchange: str, queue: str) -> list[CatalogBinding]:
        """Return the bindings from an exchange to a queue.

        The caller must be allowed to see the queue.
        """
        await self.find_queue(queue, "look at")
        bindings = self.core.mirror.topology.bindings_to(self.vhost, queue)
        return sorted(binding for binding in bindings if binding.source == exchange)

    async def _prepare_binding(
        self,
        source: str,
        destination_kind: str,
        destination: str,
        binding_key: str,
        arguments: Table | None,
    ) -> tuple[CatalogBinding | CatalogQueue, list[_RequiredPermission]]:
        """Validate a binding, and return its catalog entry and the permissions that it needs.

        If the source is a topic, the entry is an internal queue that forwards the topic to the
        exchange.
        """
        names.check_name("binding key", binding_key)
        if destination.startswith(names.TOPIC_PREFIX):
            destination_kind = TOPIC
            destination = destination.removeprefix(names.TOPIC_PREFIX)
        source_kind = TOPIC if source.startswith(names.TOPIC_PREFIX) else EXCHANGE
        source = source.removeprefix(names.TOPIC_PREFIX)
        guard = self.guard
        required_permissions = [
            ("take from", source_kind, source),
            ("send to", destination_kind, destination),
        ]
        if source_kind == EXCHANGE:
            required_permissions = [
                ("take from", *binding_source_resource(source, binding_key)),
                _permission_to_forward(destination_kind, destination),
            ]
        topology = await self._authorize(*required_permissions)
        for _, resource_kind, name in required_permissions:
            if resource_kind == TOPIC:
                check_bindable_topic(name)
            elif resource_kind == EXCHANGE and not name:
                _check_not_reserved(resource_kind, name)
            elif resource_kind == QUEUE and (self.vhost, name) in topology.queues:
                self._require_accessible_queue(topology, name)
        if source_kind == EXCHANGE:
            arguments_json = serialize_arguments(arguments)
            roles = guard.roles if destination_kind == TOPIC else ()
            return CatalogBinding(
                self.vhost,
                source,
                destination_kind,
                destination,
                binding_key,
                arguments_json,
                guard.user,
                roles,
            ), required_permissions
        if destination_kind != EXCHANGE or binding_key not in ("", "#") or arguments:
            restriction = (
                "can be bound only to an exchange, with the key '' or '#' and without arguments"
            )
            raise StreamlogError(Reason.INVALID_REQUEST, f"the topic {source} {restriction}")
        queue = CatalogQueue(
            self.vhost, names.forwarding_queue_name(destination, source), owner=guard.user
        )
        forwarding_queue = queue._replace(
            forward_to=destination, source_topic=source, owner_roles=guard.roles
        )
        return forwarding_queue, required_permissions

    # The steps that all operations share.

    async def _authorize(self, *required_permissions: _RequiredPermission) -> Topology:
        """Check the names, the call quota and the permissions, and return an up-to-date catalog."""
        for _, kind, name in required_permissions:
            names.check_name(kind, name)
            if kind == QUEUE:
                names.check_not_native(name)
        await self.guard.wait_for_quota(QuotaKind.CALL, 1)
        for permission in required_permissions:
            self.guard.check(*permission)
        return await self.core.current_topology()

    async def _execute_and_audit(self, action: catalog.Action, entry: CatalogEntry) -> bool:
        """Declare or delete a catalog entry, write the audit log, and return whether anything changed.

        The call first waits until the user is within its quota of changes.
        """
        audit_action = "Declare" if action == catalog.ACTION_DECLARE else "Delete"
        if (
            action == catalog.ACTION_DECLARE
            and entry_key(entry) not in self.core.mirror.topology.entries
        ):
            for feature, version in features_of_entry(entry):
                self.core.require_version(feature, version)
        await self.guard.wait_for_quota(QuotaKind.CHANGE)
        try:
            has_changed = await self.core.mirror.execute(action, entry)
        except StreamlogError as error:
            self.guard.record_change(audit_action, entry, error.reason.name)
            raise
        if has_changed:
            self.guard.record_change(audit_action, entry)
        return has_changed

    async def _adopt_if_owner_denied(
        self,
        existing_entry: CatalogQueue | CatalogBinding,
        required_permissions: Sequence[_RequiredPermission],
    ) -> None:
        """Make the caller the owner of a queue or binding whose owner has lost a permission in `required_permissions`."""
        with suppress(StreamlogError):
            for permission in required_permissions:
                check_owner_permission(self.core.view, existing_entry, *permission)
            return
        adopted_entry = existing_entry._replace(owner=self.guard.user, owner_roles=self.guard.roles)
        await self.core.mirror.execute(catalog.ACTION_UPDATE, adopted_entry)
        self.guard.record_change("Adopt", adopted_entry)


def _permission_to_forward(kind: str, name: str) -> _RequiredPermission:
    """Return the permission that is needed to forward messages with any routing key to a destination."""
    is_checked_by_binding_key = (kind, name) == (EXCHANGE, names.TOPIC_EXCHANGE)
    return ("send to", BINDING_KEY, "#") if is_checked_by_binding_key else ("send to", kind, name)


async def _make_deletion_retriable(attempt: Callable[[], Awaitable[QueueCounts]]) -> QueueCounts:
    """Run an attempt to declare a queue, and turn a concurrent deletion into a retriable error."""
    try:
        return await attempt()
    except StreamlogError as error:
        if error.reason is Reason.UNKNOWN_QUEUE:
            raise leader_unavailable_error(
                "the queue was deleted while it was being declared"
            ) from None
        raise


def _check_not_reserved(kind: str, name: str) -> None:
    if not name:
        error_message = "operation not permitted on the default exchange"
        raise StreamlogError(Reason.RESOURCE_RESERVED, error_message)
    for prefix in filter(name.startswith, names.RESERVED_PREFIXES):
        error_message = f"{kind} name {name!r} contains reserved prefix '{prefix}*'"
        raise StreamlogError(Reason.RESOURCE_RESERVED, error_message)
