"""Holds the MQTT sessions of a hub, and handles their connections, wills and expiry.

Invariant: a session has at most one connection.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from sortedcontainers import SortedDict

from streamlog.messaging.hub.chunks import ChunkPacker
from streamlog.messaging.hub.commits import HubTransactions
from streamlog.messaging.hub.forwards import HubForwards
from streamlog.messaging.hub.mailboxes import PACKET_ID_MAX
from streamlog.messaging.hub.rows import (
    ROW_OVERHEAD_BYTES,
    HubMessage,
    HubRetainedMessage,
    HubRow,
    HubRows,
    HubSession,
    HubSubscription,
    HubTransaction,
    HubWork,
    LastAppliedBatch,
    MailboxChunk,
    MailboxCopy,
    PendingForward,
    Qos2Receipt,
    SharedSubscription,
)
from streamlog.messaging.hub.send_queues import NodeSendQueue, NodeSendQueues
from streamlog.messaging.hub.subscriptions import HubServices, HubSubscriptions
from streamlog.messaging.transport.hub_directory import CENTRAL_HUB
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.messaging.v1.rows_pb2 import SessionRow
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.shares import SharedLimit
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.serving.error_mapping import to_proto

SESSIONS_MAX: Final = 100_000
WILL_BYTES_PER_SLOT: Final = 2 * ROW_OVERHEAD_BYTES
"""For each full multiple of this size in its will, a session counts once more against SESSIONS_MAX."""
DEPARTED_NODE_BATCH_KEPT_MS: Final = 3_600_000
"""How long a hub remembers the last batch of operations from a node that has left the catalog.

During this time, a retry of that batch has no effect.
"""
TAKEOVER_WAIT_MS: Final = 1_000
"""How long a new connection with the same client id waits for a former one that has a will to close.

The former connection's node may have received a DISCONNECT, which cancels the will.
"""
NEVER_EXPIRES: Final = 0xFFFF_FFFF
"""The expiry interval of a session that does not expire."""


class HubState:
    """The in-memory state of one MQTT hub: its sessions, subscriptions and undelivered messages."""

    def __init__(self, rows: HubRows, node: HubServices) -> None:
        self.rows = rows
        self.send_queues = NodeSendQueues()
        self.session_limit = SharedLimit(SESSIONS_MAX)
        self.subscriptions = HubSubscriptions(rows, self.send_queues, node)
        self.services = node
        self.mailboxes = self.subscriptions.mailboxes
        self.retained = self.subscriptions.retained
        self.chunks = ChunkPacker(rows, self.mailboxes)
        self.forwards = HubForwards(rows, self.send_queues, self.subscriptions, node)
        self.transactions = HubTransactions(rows, self.forwards, self.subscriptions, node)
        self.by_vhost: dict[str, SortedDict[tuple[str, str], HubSession]] = {}
        """The sessions of each virtual host, by their user and client id."""
        self.guests: dict[HubSession, None] = {}
        """The guest sessions, which hold subscriptions for sessions at other hubs."""
        self.must_commit = False
        """Whether the hub must commit before it answers, even without changes, to prove that it still leads.

        It need not if it has only passed on QoS 0 messages, which a deposed hub may do.
        """
        for row in rows.by_number.values():
            self.register_row(row)

    def register_row(self, row: HubRow) -> None:
        """Add a stored object, such as a session or a subscription, to the hub's in-memory indexes.

        The objects that it refers to must have been added before.
        """
        match row:
            case MailboxCopy() | MailboxChunk():
                self.mailboxes.register_row(row)
            case HubSubscription() | SharedSubscription():
                self.subscriptions.register_row(row)
            case HubRetainedMessage():
                self.retained.register_row(row)
            case Qos2Receipt() | PendingForward():
                self.forwards.register_row(row)
            case HubTransaction():
                self.transactions.register_row(row)
            case LastAppliedBatch():
                self.send_queues[row.member].last_applied_batch = row
            case HubSession():
                if row.vhost not in self.by_vhost:
                    self.by_vhost[row.vhost] = SortedDict()
                self.by_vhost[row.vhost][row.user, row.client_id] = row
                self.session_limit.take(row.user, _slot_count(row))
                if row.is_nearby or (row.guest_key and self.rows.hub == CENTRAL_HUB):
                    self.guests[row] = None
                if row.member:
                    self.send_queues[row.member].sessions[row.connection] = row
                else:
                    self.rows.set_timer(row, _next_event_ms(row))

    @property
    def session_count(self) -> int:
        """The number of MQTT sessions, without the guest sessions that only hold subscriptions."""
        return sum(map(len, self.by_vhost.values())) - len(self.guests)

    def find_session(self, session_identity: SessionRow) -> HubSession | None:
        """Return the session with this virtual host, user and client id."""
        session: HubSession | None = self.by_vhost.get(session_identity.vhost, {}).get(
            (session_identity.user, session_identity.client_id)
        )
        return session

    def connect(
        self, send_queue: NodeSendQueue, connection: int, request: pb.Connect
    ) -> HubWork[dict[str, Any]]:
        """Create, resume or take over the MQTT session that a new connection asks for.

        Return the fields of the `pb.Result` for the connection's node. Raises StreamlogError.
        """
        requested_session = request.session
        rows = self.rows
        session = self.find_session(request.session)
        if request.is_spread:
            rows.mark_sessions_spread()
        is_closed_to_new_sessions = (
            rows.is_spread and rows.hub == CENTRAL_HUB and not requested_session.guest_key
        )
        if is_closed_to_new_sessions and (session is None or session.guest_key):
            return {"is_elsewhere": True, "existed": bool(self.session_count)}
        error_message = (
            f"another connection has taken over the client id {requested_session.client_id!r}"
        )
        takeover_error = StreamlogError(Reason.SESSION_TAKEN_OVER, error_message)
        requested_at_ms = rows.now_ms - request.waited_ms
        if session and (
            requested_session.ticket < session.ticket
            if requested_session.guest_key or requested_session.is_nearby
            else connection < session.connection
            if session.member == send_queue.last_applied_batch.member
            else requested_at_ms < session.connected_at_ms <= rows.now_ms
        ):
            raise takeover_error  # The client gave up on this attempt, and has connected again.
        added_slot_count = _slot_count(requested_session) - (_slot_count(session) if session else 0)
        if added_slot_count > 0 and not self.session_limit.may_take(
            requested_session.user, added_slot_count
        ):
            error_message = f"the session's partition has reached its limit of {self.session_limit.limit:,} client sessions"
            raise StreamlogError(
                Reason.HUB_FULL,
                error_message + self.session_limit.describe_user_share(requested_session.user),
            )
        if (
            session
            and session.member
            and session.will
            and request.may_wait
            and request.waited_ms < TAKEOVER_WAIT_MS
        ):
            self._close_connection(session, takeover_error)
            return {"is_early": True}
        if session:
            must_end_session = request.clean_start or requested_session.guest_key not in (
                0,
                session.guest_key,
            )
            yield from (self.end if must_end_session else self.disconnect)(session, takeover_error)
        is_resumed = session is not None and session.number in rows.by_number
        if is_closed_to_new_sessions and not is_resumed:
            return {"is_elsewhere": True, "existed": bool(self.session_count)}
        if session is None or not is_resumed:
            rows.save(
                session := HubSession(
                    requested_session.vhost,
                    requested_session.user,
                    client_id=requested_session.client_id,
                )
            )
            session.last_packet_id = 0
            session.guest_key = requested_session.guest_key
            session.is_nearby = requested_session.is_nearby
            self.register_row(session)
        session.member = send_queue.last_applied_batch.member
        session.connection = connection
        session.last_notification = 0
        self.subscriptions.recipients.forget()  # The session's roles may change.
        session.connected_at_ms = requested_at_ms
        session.roles = tuple(requested_session.roles)
        session.expiry_s = requested_session.expiry_s
        session.receive_max = requested_session.receive_max
        session.will_delay_s = requested_session.will_delay_s
        send_queue.sessions[connection] = session
        self.set_will(session, requested_session.will)
        session.ticket = requested_session.ticket
        rows.set_timer(session, 0)
        yield from self.mailboxes.send_waiting(session)
        return {
            "existed": is_resumed,
            "guest_key": session.guest_key,
            "number": rows.allocate_number(),
        }

    def set_will(self, session: HubSession, will: bytes) -> None:
        """Replace a session's will, and save the session."""
        self.session_limit.take(
            session.user,
            len(will) // WILL_BYTES_PER_SLOT - len(session.will) // WILL_BYTES_PER_SLOT,
        )
        session.will = will
        self.rows.save(session)

    def resend_in_flight(self, send_queue: NodeSendQueue) -> HubWork[None]:
        """Resend the unacknowledged deliveries of all sessions on a node that may have missed some."""
        send_queue.drop_qos_deliveries()
        for session in send_queue.sessions.values():
            self.mailboxes.requeue_in_flight(session)
            yield from self.mailboxes.send_waiting(session)
            yield

    # Disconnection, expiry and deletion.

    def disconnect(self, session: HubSession, error: StreamlogError | None) -> HubWork[None]:
        """Detach a session from its connection, if it has one.

        Publish the will if its delay has passed, and delete the session if its expiry interval has
        passed. Otherwise set a timer for those.
        """
        self._detach_connection(session, error)
        offline_ms = max(0, self.rows.now_ms - session.left_at_ms)
        if offline_ms >= 1_000 * session.expiry_s:
            yield from self.end(session, error)
            return
        if offline_ms >= 1_000 * session.will_delay_s:
            yield from self._publish_will(session)
        self.rows.set_timer(session, _next_event_ms(session))
        yield

    def end(self, session: HubSession, why: StreamlogError | None) -> HubWork[None]:
        """Delete a session with all that it holds, and publish its will."""
        self._detach_connection(session, why)
        for subscription in list(session.subscriptions.values()):
            yield from self.subscriptions.delete(subscription)
        yield from self.mailboxes.discard_all(session)
        for receipt in list(session.qos2_receipts.values()):
            self.forwards.delete_receipt(receipt)
            yield
        yield from self._publish_will(session)
        del self.by_vhost[session.vhost][session.user, session.client_id]
        if not self.by_vhost[session.vhost]:
            del self.by_vhost[session.vhost]
        self.session_limit.release(session.user, _slot_count(session))
        self.guests.pop(session, None)
        self.rows.delete(session)
        yield

    def _detach_connection(self, session: HubSession, error: StreamlogError | None) -> None:
        if not session.member:
            return
        del self.send_queues[session.member].sessions[session.connection]
        if error:
            self._close_connection(session, error)
        for receipt in list(session.qos2_receipts.values()):
            receipt.token = 0
            if receipt.packet_id > PACKET_ID_MAX:
                self.forwards.delete_receipt(receipt)
        self.subscriptions.routes.schedule_removal(
            self.subscriptions.retained_watches.end(session), self.rows.now_ms
        )
        session.member = 0
        session.connection = 0
        session.has_refusal = False
        session.left_at_ms = self.rows.now_ms
        self.mailboxes.requeue_in_flight(session)
        self.rows.save(session)

    def _close_connection(self, session: HubSession, error: StreamlogError) -> None:
        self.send_queues[session.member].add(
            None, connection=session.connection, error=to_proto(error)
        )

    def _publish_will(self, session: HubSession) -> HubWork[None]:
        if will := session.will:
            self.set_will(session, b"")
            yield from self.forwards.publish(session, HubMessage(will), None)

    def handle_due_row(self, row: HubRow) -> HubWork[None]:
        """Handle a row whose timer is due, such as a will, an expired session or an expired message."""
        match row:
            case HubSession():
                yield from self.disconnect(row, None)
            case MailboxCopy() | MailboxChunk():
                self.mailboxes.expire(row)
                if isinstance(
                    row, MailboxChunk
                ):  # The chunk may have blocked the copies behind it.
                    yield from self.mailboxes.send_waiting(row.mailbox)
            case HubRetainedMessage():
                self.retained.delete(row)
            case LastAppliedBatch() if self.send_queues.last_batches_of_departed.pop(
                row.member, None
            ):
                self.rows.delete(row)
            case Qos2Receipt() | HubTransaction() if row.forwards or (
                isinstance(row, HubTransaction) and row.staged
            ):
                self.rows.set_timer(row, self.rows.now_ms + 1_000)
            case Qos2Receipt():
                self.forwards.delete_receipt(row)
            case HubTransaction():
                self.transactions.delete(row)
        yield

    def remove_node(self, member_id: int, is_commit_full: Callable[[], bool]) -> HubWork[None]:
        """Disconnect the sessions of a node that has left the catalog.

        Stop early if `is_commit_full` says that the hub's next commit is large enough. A later call continues.
        """
        cut_off_error = leader_unavailable_error("this node was cut off from the cluster")
        for session in list(self.send_queues[member_id].sessions.values()):
            if is_commit_full():
                return
            yield from self.disconnect(session, cut_off_error)
        if (last_batch := self.send_queues.pop(member_id).last_applied_batch).number:
            self.send_queues.last_batches_of_departed[member_id] = last_batch
            self.rows.set_timer(last_batch, self.rows.now_ms + DEPARTED_NODE_BATCH_KEPT_MS)

    def remove_user(self, user: str) -> HubWork[None]:
        """Delete the sessions of a deleted user, without publishing their wills."""
        error = StreamlogError(Reason.PERMISSION_DENIED, "the session's user has been deleted")
        for sessions in list(self.by_vhost.values()):
            for key in list(sessions.irange((user, ""), (f"{user}\0", ""), (True, False))):
                self.set_will(sessions[key], b"")
                yield from self.end(sessions[key], error)

    def remove_vhost(self, vhost: str) -> HubWork[None]:
        """Delete the sessions and the retained messages of a deleted virtual host."""
        deletion_error = StreamlogError(Reason.UNKNOWN_VIRTUAL_HOST, f"vhost {vhost!r} was deleted")
        self.subscriptions.routes.forget_vhost(vhost)
        for session in list(self.by_vhost.get(vhost, {}).values()):
            self.set_will(session, b"")
            yield from self.end(session, deletion_error)
        for retained_message in list(filter(None, self.retained.matching(vhost, "#"))):
            self.retained.delete(retained_message)
            yield


def _slot_count(session: HubSession | SessionRow) -> int:
    """Return how often a session counts against SESSIONS_MAX. A nearby guest's own session is counted."""
    return 0 if session.is_nearby else 1 + len(session.will) // WILL_BYTES_PER_SLOT


def _next_event_ms(session: HubSession) -> int:
    """Return when a disconnected session's will or expiry is due, whichever is first, or 0 for never."""
    delay_s = min(session.expiry_s, session.will_delay_s if session.will else NEVER_EXPIRES)
    return 0 if delay_s == NEVER_EXPIRES else session.left_at_ms + 1_000 * delay_s
