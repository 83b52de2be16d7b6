"""Attaches one MQTT connection to the hubs that keep its session, and sends its operations there.

A session is kept by its *home* hub, unless it was created before sessions were spread over several
hubs. Shared subscriptions are kept by the central hub. A session of another hub that joins one
therefore gets a *guest* session at the central hub (ADR 77).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from streamlog.messaging.core import Core
from streamlog.messaging.destinations import MESSAGE_OVERHEAD_BYTES
from streamlog.messaging.flow import Flow
from streamlog.messaging.hub.directory import CENTRAL
from streamlog.messaging.hub.mailboxes import GUEST_IDS
from streamlog.messaging.hub.sessions import NEVER
from streamlog.messaging.hub.uplink import Done, Recipient, Uplink
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.messaging.v1.rows_pb2 import SessionRow
from streamlog.messaging.waiting import retrying
from streamlog.model.errors import Reason, StreamlogError
from streamlog.serving.error_mapping import from_proto

TAKEOVER_PAUSE_S: Final = 0.008
"""The first pause before a Connect is repeated while the former connection closes. It then doubles."""


class Attachment:
    """One MQTT connection's registration at its hubs. Its coroutines raise StreamlogError."""

    def __init__(self, core: Core, flow: Flow, user: str) -> None:
        self._core, self._flow, self.user, self._uplinks = core, flow, user, core.uplinks
        self.number, self.is_present = next(core.destinations.ids), True
        self.home, self.is_spread = core.uplinks[CENTRAL], False
        self.guest: Uplink | None = None
        self._new_guest: Callable[..., SessionRow] = SessionRow
        self._is_check_due: dict[Uplink, bool] = {}
        """The hubs that have not answered a Connect yet, each with whether a check must follow."""
        self.unanswered_bytes = 0

    async def connect(self, client: Recipient, row: SessionRow, *, clean_start: bool) -> bool:
        """Create or take over a session, and return whether an existing one was resumed."""
        uplinks, since_ms = self._uplinks, self._core.clock.monotonic_ms()
        home_of = partial(uplinks.directory.home_of, row.vhost, row.user, row.client_id)
        await uplinks.directory.spread_if_due()
        self.is_spread = home_of() != CENTRAL
        attempt = partial(self._connect_at, client, since_ms, session=row, clean_start=clean_start)
        self.home = uplinks[CENTRAL if uplinks.has_central_sessions else home_of()]
        result = await attempt(self.home)
        if result.is_elsewhere:
            self.home.clients.pop(self.number, None)
            await retrying(partial(uplinks.directory.partition_of, 1))
            uplinks.has_central_sessions &= result.existed
            self.home, self.is_spread = uplinks[home_of()], True
            result = await attempt(self.home)
        self._new_guest = partial(
            SessionRow,
            vhost=row.vhost,
            user=row.user,
            client_id=row.client_id,
            roles=tuple(row.roles),
            expiry_s=NEVER if row.expiry_s else 0,  # A guest must not expire before its session.
            receive_max=row.receive_max,
            ticket=result.number,
        )
        if result.guest_key:
            await self._attach_guest(client, result.guest_key)
        return result.existed

    async def _connect_at(
        self, client: Recipient, since_ms: float, to: Uplink, **told: Any
    ) -> pb.Result:
        """Send a Connect to one hub, and repeat it while the former connection is being closed."""
        self.check_present()
        to.add(self.number, client)
        told |= {"may_wait": True, "is_spread": self.is_spread}
        self._is_check_due[to], pause_s = False, TAKEOVER_PAUSE_S
        while (result := await self.ask(to, since_ms, connect=told)).is_early:
            await asyncio.sleep(pause_s)
            pause_s *= 2
        if self._is_check_due.pop(to) and not result.is_elsewhere:
            self.check(to)
        return result

    def check(self, to: Uplink) -> None:
        """Ask a hub to close the connection if the connection no longer owns its session.

        The hub's own notification about that may have been lost in a failover.
        """
        if to in self._is_check_due:
            self._is_check_due[to] = True
        else:
            to.tell(pb.Operation(connection=self.number, check=True))

    async def invite(self, client: Recipient) -> None:
        """Prepare the connection for shared subscriptions, which may need a guest session.

        A connection whose home is not the central hub also learns here if it has lost its session.
        """
        if self.home.hub != CENTRAL:
            result = await self.ask(self.home, invite=True)
            if self.guest is None:
                await self._attach_guest(client, result.guest_key)

    async def _attach_guest(self, client: Recipient, key: int) -> None:
        self.guest = self._uplinks[CENTRAL]
        await self._connect_at(client, 0, self.guest, session=self._new_guest(guest_key=key))

    def source_of(self, packet_id: int) -> Uplink:
        """Return the client of the hub that sent the delivery with this packet id."""
        return self.guest if self.guest and packet_id in GUEST_IDS else self.home

    def detach(self, expiry_s: int | None, last_copy: int) -> bool:
        """Stop receiving notifications, and disconnect the guest session.

        Return whether the home hub must still be sent a Leave.
        """
        self.is_present = False
        if self.guest and self.guest.clients.pop(self.number, None):
            self.tell(
                self.guest,
                None,
                leave={"expiry_s": 0 if expiry_s == 0 else None, "last_copy": last_copy},
            )
        return self.home.clients.pop(self.number, None) is not None

    def tell(self, to: Uplink, done: Done | None, **action: Any) -> None:
        """Send an operation, and call `done` unless the connection has left or lost its session."""

        def answered(result: pb.Result) -> None:
            if done and self.is_present and not result.is_stale:
                done(result)

        self._send(to, answered, 0, action)

    async def ask(self, to: Uplink, since_ms: float = 0, **action: Any) -> pb.Result:
        """Send an operation to a hub, and return its result once it is committed."""
        self.check_present()
        answer: asyncio.Future[pb.Result] = asyncio.get_running_loop().create_future()

        def answered(result: pb.Result) -> None:
            if not answer.done():
                answer.set_result(result)

        operation = self._send(to, answered, since_ms, action)
        try:
            result = await answer
        finally:
            operation.ClearField("action")  # Nobody wants it repeated after a cancellation.
        if result.is_stale:
            raise to.end_stale(self.number)
        if result.HasField("error"):
            raise from_proto(result.error)
        return result

    def _send(
        self, to: Uplink, done: Done, since_ms: float, action: dict[str, Any]
    ) -> pb.Operation:
        operation = pb.Operation(connection=self.number, **action)
        size_bytes = operation.ByteSize() + MESSAGE_OVERHEAD_BYTES

        def answered(result: pb.Result) -> None:
            self.count(-size_bytes)
            done(result)

        self.count(size_bytes)
        to.tell(operation, answered, since_ms)
        return operation

    def check_present(self) -> None:
        """Raise INVALID_REQUEST if the connection has left."""
        if not self.is_present:
            raise StreamlogError(Reason.INVALID_REQUEST, "the connection is closed")

    def count(self, size_bytes: int) -> None:
        """Charge bytes as not stored yet. Pass a negative number once they are stored."""
        self.unanswered_bytes += size_bytes
        self._flow.count_unstored(size_bytes)
        self._core.destinations.unstored.take(self.user, size_bytes)
        if size_bytes < 0:
            self._core.destinations.changes.notify_soon()
