"""Applies the batches of operations that a hub gets from nodes and from other hubs.

Invariant: a batch is applied once, and an operation that is refused has changed nothing.
Invariant: the operations of a connection that has lost its session have no lasting effect.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from streamlog.messaging.hub.audiences import Audience
from streamlog.messaging.hub.rows import (
    Session,
    Subscription,
    Work,
)
from streamlog.messaging.hub.sessions import Sessions
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.envelope import opened
from streamlog.partitions.leader_calls import unavailable
from streamlog.serving.error_mapping import to_proto


def tell(
    state: Sessions, request: pb.TellRequest, is_full: Callable[[], bool]
) -> Work[pb.TellResponse]:
    """Apply a node's batch of operations at most once. Stop early if the round becomes full."""
    audience, response, edits = (
        state.audiences[request.member],
        pb.TellResponse(),
        state.rows.edits,
    )
    if request.batch <= (sender := audience.sender).batch:
        return pb.TellResponse.FromString(sender.response)
    if audience.is_hub:  # A hub repeats a batch without knowing whether an attempt was made.
        state.rows.save(sender)
        edits, response.position = -1, state.rows.position + 1
    for index, operation in enumerate(request.operations):
        try:
            result = yield from _apply(state, audience, operation)
        except StreamlogError as error:
            response.results.add(index=index, error=to_proto(error))
        else:
            if result:
                response.results.add(index=index, **result)
        response.taken += 1
        yield
        if is_full():
            break
    sender.batch, sender.response = (
        request.batch,
        response.SerializeToString(deterministic=True),
    )
    if state.rows.edits != edits:
        state.rows.save(sender)
    return response


def _apply(state: Sessions, audience: Audience, told: pb.Operation) -> Work[dict[str, Any]]:
    """Apply one operation, and return the fields of its Result."""
    if (action := told.WhichOneof("action")) == "publish":
        return (yield from _publish(state, audience, told))
    state.has_promised = True
    if action == "commit":
        return {"number": (yield from state.commits.commit(told.vhost, told.user, told.commit))}
    if action == "collect":
        state.commits.collect(told.collect)
        return {}
    if action == "connect":
        return (yield from state.connect(audience, told.connection, told.connect))
    if action == "trial":
        yield from state.subscriptions.check_room(told.vhost, told.user, told.trial)
        return {}
    if action == "find":
        found = state.named(told.find)
        return {"existed": bool(found and found.guest_key == told.find.guest_key)}
    if (session := audience.sessions.get(told.connection)) is not None:
        return (yield from _apply_to(state, session, action, told))
    if action == "check":
        lost = unavailable("the connection lost its session while this node was cut off")
        audience.add(None, connection=told.connection, error=to_proto(lost))
    return {"is_stale": True}


def _publish(state: Sessions, audience: Audience, told: pb.Operation) -> Work[dict[str, Any]]:
    if told.connection and told.connection not in audience.sessions and _lasts(told.publish):
        # A stale message could undo what the client, or its will, has published since.
        return {"is_stale": True}
    if told.is_retained and state.rows.is_spread:
        raise unavailable("this node has yet to hear that the sessions are spread")
    try:
        state.node.check_disk(state.rows.hub)
    except StreamlogError:
        if _lasts(told.publish) and not told.is_will:
            raise
    if (
        yield from state.subscriptions.publish(
            told.vhost,
            told.user,
            told.publish,
            "drop" if told.is_will else "refuse",
            is_repeated=told.is_repeated,
            position=told.position,
        )
    ):
        state.has_promised = True
    return {}


def _apply_to(
    state: Sessions, session: Session, action: str | None, told: pb.Operation
) -> Work[dict[str, Any]]:
    match action:
        case "finish" if copy := session.by_packet_id.get(told.finish):
            state.mailboxes.delete(copy)
            yield from state.mailboxes.serve(session)
        case "received" if copy := session.by_packet_id.get(told.received):
            copy.is_released = True
            state.rows.save(copy)
            return {"existed": True}
        case "accept":
            yield from state.forwards.accept(session, told.accept)
        case "release" if receipt := session.receipts.get(told.release):
            state.forwards.release(receipt)
            return {"existed": not receipt.refused}  # Some clients release a refused message, too.
        case "subscribe":
            given = told.subscribe.subscription
            options = given.qos, given.no_local, given.retain_as_published, given.identifier
            new = Subscription(session, given.pattern, given.group, *options)
            page = told.subscribe.retained if told.subscribe.HasField("retained") else None
            adding = state.subscriptions.add(new, told.subscribe.retain_handling, page)
            return {} if (yield from adding) else {"is_early": True}
        case "invite":
            session.guest_key = session.guest_key or state.rows.next_ticket()
            state.rows.save(session)
            return {"guest_key": session.guest_key}
        case "unsubscribe" if known := session.subscriptions.get(
            (told.unsubscribe.pattern, told.unsubscribe.group)
        ):
            yield from state.subscriptions.delete(known)
            return {"existed": True}
        case "leave":
            state.set_will(session, session.will if told.leave.send_will else b"")
            if told.leave.HasField("last_copy"):
                state.mailboxes.note_unseen(session, told.leave.last_copy)
            if told.leave.HasField("expiry_s"):
                session.expiry_s = told.leave.expiry_s
            yield from state.disconnect(session, None)
    return {}


def _lasts(record: bytes) -> bool:
    """Return whether a message is retained, or has a QoS with which its client repeats it."""
    properties = opened(record)[0].properties
    return bool(properties.get("qos", 1) or properties.get("retain"))
