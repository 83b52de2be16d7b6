"""Runs the messaging core on a node, and keeps a `MessagingSession` for each client connection."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Final

from replication.intervals import run_periodically
from replication.ports import IncomingCall
from streamlog.messaging.core import MessagingCore
from streamlog.messaging.session import STOPPING_MESSAGE, MessagingSession
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import CatalogEntry, CatalogQueue, CatalogVirtualHost
from streamlog.model.messaging.names import check_name
from streamlog.partitions.leader_calls import leader_unavailable_error

CLEANUP_INTERVAL_MS: Final = 5_000
STOP_TIMEOUT_MS: Final = 2_000
"""How long a stopping node waits until the messages and settlements of its clients are committed."""
STOP_POLL_MS: Final = 10
CLIENT_MOVE_TIMEOUT_MS: Final = 2_000
"""How long a stopping node serves the clients that it has warned, unless they leave earlier."""
CLIENT_MOVE_POLL_MS: Final = 50


class MessagingRuntime:
    """Starts and stops one node's messaging core, and keeps its sessions.

    It does nothing until the cluster has a messaging catalog.
    """

    def __init__(self, core: MessagingCore) -> None:
        self.core = core
        self.sessions = dict[int, MessagingSession]()
        self.is_stopping = False
        self._addresses_by_listener: dict[str, list[str]] = {}
        self._address_cache_metadata: object = None
        """The cluster metadata from which the cached listener addresses in `_addresses_by_listener` were computed.

        The cache is cleared when the metadata changes.
        """
        core.mirror.watchers.append(self._on_catalog_change)

    async def start(self) -> None:
        """Start the messaging core, which joins the messaging catalog once that exists.

        Call this only after the node has loaded the cluster's metadata.
        """
        await self.core.catalog_replicas.start()
        await self.core.session_replicas.start()
        self.core.tasks.start(self._join_catalog(), "follow the messaging catalog")

    async def warn_clients_of_shutdown(self, timeout_ms: int) -> None:
        """Warn the clients whose protocol has a shutdown notification, and wait for them to leave."""
        self.is_stopping = True
        self._addresses_by_listener = {}
        callbacks_by_session = {
            session_id: session.on_stopping
            for session_id, session in self.sessions.items()
            if session.on_stopping
        }
        for warn in callbacks_by_session.values():
            warn()
        for _ in range(min(timeout_ms, CLIENT_MOVE_TIMEOUT_MS) // CLIENT_MOVE_POLL_MS):
            if not any(session_id in self.sessions for session_id in callbacks_by_session):
                return
            await asyncio.sleep(CLIENT_MOVE_POLL_MS / 1_000)

    async def stop(self) -> None:
        """End the sessions and the hosts, and leave the catalog."""
        for session in list(self.sessions.values()):
            session.end(leader_unavailable_error(STOPPING_MESSAGE))
        for _ in range(STOP_TIMEOUT_MS // STOP_POLL_MS):
            if not self.core.destinations.has_unconfirmed:
                break
            await asyncio.sleep(STOP_POLL_MS / 1_000)
        await self.core.tasks.stop()
        await self.core.mirror.leave()
        await self.core.hosts.stop()
        await self.core.session_replicas.stop()
        await self.core.catalog_replicas.stop()

    async def open_session(
        self,
        call: IncomingCall,
        vhost: str,
        connection_details: Mapping[str, str],
        on_closed_by_server: Callable[[StreamlogError], None],
    ) -> MessagingSession:
        """Open a session for a connection.

        `streamlog.messaging.session.SessionFactory` describes the arguments.
        """
        check_name("virtual host", vhost)
        (await self.core.current_topology()).require_vhost(vhost)
        session = MessagingSession(
            self.core, self.sessions, call, vhost, connection_details, on_closed_by_server
        )
        self.sessions[session.id] = session
        return session

    async def has_vhost(self, name: str) -> bool:
        """Return whether a virtual host exists. Raises StreamlogError."""
        return name in (await self.core.current_topology()).vhosts

    def listener_addresses(self, listener: str) -> list[str]:
        """Return the nodes' addresses for a listener's name. A stopping node leaves out its own."""
        view = self.core.view
        if self._address_cache_metadata is not view.state:
            self._address_cache_metadata = view.state
            self._addresses_by_listener = {}
        if listener not in self._addresses_by_listener:
            stopping_node_id = self.core.mirror.caller.node if self.is_stopping else None
            nodes = [node for node in view.nodes() if node.node_id != stopping_node_id]
            urls = [url for node in nodes for name, url in node.listeners if name == listener]
            self._addresses_by_listener[listener] = urls
        return self._addresses_by_listener[listener]

    async def _join_catalog(self) -> None:
        """Wait for the catalog's topic, start the background tasks, and follow the catalog."""
        while (topic := self.core.catalog_replicas.topic.known_topic) is None:
            await self.core.view.wait_for_change()
        self.core.mirror.caller.member = self.core.random.getrandbits(63) + 1
        self.core.tasks.start(self.core.hosts.run(), "hosts of queues")
        self.core.tasks.start(
            run_periodically(self._run_periodic_checks, lambda: CLEANUP_INTERVAL_MS),
            "idle links and timeouts",
        )
        await self.core.mirror.follow_leader(topic.topic_id)

    async def _run_periodic_checks(self) -> None:
        """Do the periodic checks of the messaging core.

        Close channels with overdue acknowledgements, drop idle writers, disconnect Redis and NATS
        subscribers if the node is cut off, and end the transactions that their coordinator has lost.
        """
        now_ms = self.core.clock.monotonic_ms()
        for channel in [
            channel for session in self.sessions.values() for channel in session.channels
        ]:
            channel.check_ack_timeout(now_ms)
        self.core.destinations.discard_idle()
        self.core.relay.close_subscribers_if_cut_off()
        await self.core.end_lost_transactions()

    def _on_catalog_change(
        self, old_entry: CatalogEntry | None, new_entry: CatalogEntry | None
    ) -> None:
        """React to a change of the catalog.

        End the sessions that have lost their virtual host or an exclusive queue. Start this node's
        new transient queues, and delete those whose session has ended.
        """
        member_id = self.core.mirror.caller.member
        if isinstance(old_entry, CatalogVirtualHost) and new_entry is None:
            deletion_error = StreamlogError(
                Reason.UNKNOWN_VIRTUAL_HOST, f"vhost {old_entry.name!r} was deleted"
            )
            for session in [
                session for session in self.sessions.values() if session.vhost == old_entry.name
            ]:
                session.end(deletion_error)
        elif isinstance(old_entry, CatalogQueue) and (
            owning_session := self.sessions.get(old_entry.session)
        ):
            host = self.core.hosts.running.get(old_entry.stored_name)  # A wanted deletion seals it.
            if host and host.has_ended and not host.is_being_deleted:
                owning_session.end(
                    leader_unavailable_error(
                        "this node was cut off, and has lost its exclusive queues"
                    )
                )
        elif isinstance(new_entry, CatalogQueue) and new_entry.member == member_id:
            self.core.hosts.get_or_start(new_entry)
            if new_entry.session and new_entry.session not in self.sessions:
                self.core.hosts.delete_in_background(new_entry)
