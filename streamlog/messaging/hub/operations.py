"""Applies the batches of operations that a hub gets from nodes and from other hubs.

Invariant: a batch is applied once, and an operation that is refused has changed nothing.
Invariant: the operations of a connection that has lost its session have no lasting effect.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from streamlog.messaging.hub.rows import (
    HubSession,
    HubSubscription,
    HubWork,
)
from streamlog.messaging.hub.send_queues import NodeSendQueue
from streamlog.messaging.hub.sessions import HubState
from streamlog.messaging.transport.publish_order import (
    is_resent_if_refused,
    refuse_after_refusal,
)
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.envelope import decode_message
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.serving.error_mapping import to_proto


def apply_batch(
    state: HubState, request: pb.TellRequest, is_commit_full: Callable[[], bool]
) -> HubWork[pb.TellResponse]:
    """Apply a batch of MQTT operations from a node or another hub, and return their results.

    A repeated batch is not applied again, and gets the earlier response. Stop early if `is_commit_full` says
    that the hub's next commit is large enough.
    """
    send_queue = state.send_queues[request.member]
    response = pb.TellResponse()
    edit_count_before = state.rows.edit_count
    if request.batch <= (last_batch := send_queue.last_applied_batch).batch:
        return pb.TellResponse.FromString(last_batch.response)
    if send_queue.is_hub:  # A hub repeats a batch without knowing whether an attempt was made.
        state.rows.save(last_batch)
        edit_count_before = -1
        response.position = state.rows.position + 1
    refused_publishers = set[int]()
    for index, operation in enumerate(request.operations):
        try:
            if operation.follows_refusal or operation.publisher in refused_publishers:
                refuse_after_refusal(operation.publish or operation.accept.record)
            action = operation.WhichOneof("action")
            result = yield from (
                _apply_publish(state, send_queue, operation)
                if action == "publish"
                else _apply_operation(state, send_queue, action, operation)
            )
        except StreamlogError as error:
            response.results.add(index=index, error=to_proto(error))
            if operation.publisher and is_resent_if_refused(
                operation.publish or operation.accept.record
            ):
                refused_publishers.add(operation.publisher)
        else:
            if result:
                response.results.add(index=index, **result)
        response.taken += 1
        yield
        if is_commit_full():
            break
    last_batch.batch, last_batch.response = (
        request.batch,
        response.SerializeToString(deterministic=True),
    )
    if state.rows.edit_count != edit_count_before:
        state.rows.save(last_batch)
    return response


def _apply_operation(
    state: HubState, send_queue: NodeSendQueue, action: str | None, operation: pb.Operation
) -> HubWork[dict[str, Any]]:
    """Apply one operation other than a publish, and return the fields of its `pb.Result`."""
    state.must_commit = True
    if action == "commit":
        return {
            "number": (
                yield from state.transactions.commit(
                    operation.vhost, operation.user, operation.commit
                )
            )
        }
    if action == "collect":
        state.transactions.collect_outcome(operation.collect)
        return {}
    if action == "connect":
        return (yield from state.connect(send_queue, operation.connection, operation.connect))
    if action == "trial":
        yield from state.subscriptions.check_room(operation.vhost, operation.user, operation.trial)
        return {}
    if action == "find":
        matching_session = state.find_session(operation.find)
        return {
            "existed": bool(
                matching_session and matching_session.guest_key == operation.find.guest_key
            )
        }
    if (session := send_queue.sessions.get(operation.connection)) is not None:
        return (yield from _apply_to_session(state, session, action, operation))
    if action == "check":
        session_lost_error = leader_unavailable_error(
            "the connection lost its session while this node was cut off"
        )
        send_queue.add(None, connection=operation.connection, error=to_proto(session_lost_error))
    return {"is_stale": True}


def _apply_publish(
    state: HubState, send_queue: NodeSendQueue, operation: pb.Operation
) -> HubWork[dict[str, Any]]:
    if (
        operation.connection
        and operation.connection not in send_queue.sessions
        and _needs_commit(operation.publish)
    ):
        # A stale message could undo what the client, or its will, has published since.
        return {"is_stale": True}
    if operation.is_retained and state.rows.is_spread:
        raise leader_unavailable_error("this node has yet to hear that the sessions are spread")
    try:
        state.services.check_disk(state.rows.hub)
    except StreamlogError:
        if _needs_commit(operation.publish) and not operation.is_will:
            raise
    if (
        yield from state.subscriptions.publish(
            operation.vhost,
            operation.user,
            operation.publish,
            "drop" if operation.is_will else "refuse",
            is_repeated=operation.is_repeated,
            position=operation.position,
        )
    ):
        state.must_commit = True
    return {}


def _apply_to_session(
    state: HubState, session: HubSession, action: str | None, operation: pb.Operation
) -> HubWork[dict[str, Any]]:
    match action:
        case "finish" if delivery := session.by_packet_id.get(operation.finish):
            state.mailboxes.delete(delivery)
            yield from state.mailboxes.send_waiting(session)
        case "received" if delivery := session.by_packet_id.get(operation.received):
            delivery.is_released = True
            state.rows.save(delivery)
            return {"existed": True}
        case "accept":
            yield from state.forwards.publish_exactly_once(
                session, operation.accept, closes_at_refusal=bool(operation.publisher)
            )
        case "release" if receipt := session.qos2_receipts.get(operation.release):
            state.forwards.delete_receipt(receipt)
            return {"existed": not receipt.refused}  # Some clients release a refused message, too.
        case "subscribe":
            subscription_row = operation.subscribe.subscription
            options = (
                subscription_row.qos,
                subscription_row.no_local,
                subscription_row.retain_as_published,
                subscription_row.identifier,
            )
            new_subscription = HubSubscription(
                session, subscription_row.pattern, subscription_row.group, *options
            )
            retained_page = (
                operation.subscribe.retained if operation.subscribe.HasField("retained") else None
            )
            add_work = state.subscriptions.add(
                new_subscription, operation.subscribe.retain_handling, retained_page
            )
            return {} if (yield from add_work) else {"is_early": True}
        case "invite":
            session.guest_key = session.guest_key or state.rows.allocate_number()
            state.rows.save(session)
            return {"guest_key": session.guest_key}
        case "unsubscribe" if existing_subscription := session.subscriptions.get(
            (operation.unsubscribe.pattern, operation.unsubscribe.group)
        ):
            yield from state.subscriptions.delete(existing_subscription)
            return {"existed": True}
        case "leave":
            state.set_will(session, session.will if operation.leave.send_will else b"")
            if operation.leave.HasField("last_copy"):
                state.mailboxes.mark_undelivered(session, operation.leave.last_copy)
            if operation.leave.HasField("expiry_s"):
                session.expiry_s = operation.leave.expiry_s
            yield from state.disconnect(session, None)
    return {}


def _needs_commit(record: bytes) -> bool:
    """Return whether a publish must be committed, because it is retained or has QoS 1 or 2."""
    envelope = decode_message(record)[0]
    return bool(envelope.qos or envelope.properties.get("retain"))
