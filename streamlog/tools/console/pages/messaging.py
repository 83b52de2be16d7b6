"""The pages for the virtual hosts, exchanges, queues, bindings and connections of AMQP clients."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, TypeVar

from starlette.responses import Response

from streamlog.client.errors import ClientError, TopicUnknown, rejected
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.arguments import parse_arguments
from streamlog.model.messaging.entities import is_dead_letter_queue
from streamlog.model.messaging.entries import EXCHANGE, QUEUE
from streamlog.model.messaging.mqtt_topics import why_mistaken
from streamlog.model.messaging.names import DEFAULT_VHOST
from streamlog.model.text import counted
from streamlog.tools.console.visit import PAGE_ROWS, Fields, Page, Visit

T = TypeVar("T")

_COUNTS: Final = ("ready", "unacknowledged", "consumers")
_BINDING_FIELDS: Final = ("source", "source_kind", "destination", "destination_kind", "key")


# Queues.


async def queue_list(visit: Visit) -> Response:
    """List the queues of all virtual hosts."""
    survey = await visit.survey("messaging queues", visit.admin.list_messaging_queues)
    queues = visit.matching(survey.value or [], lambda each: f"{each.vhost} {each.name}")
    if (sort := visit.query["sort"]) in _COUNTS:
        queues.sort(key=lambda each: -(getattr(each, sort) or 0))
    return visit.page("messaging_queues.html", survey=survey, queues=visit.paged(queues))


async def one_queue(visit: Visit) -> Response:
    """Show a queue with its bindings, and the consumers that hold the most messages."""
    admin, vhost, name = visit.admin, _vhost(visit.query), visit.query[QUEUE]
    queue = _only(visit, QUEUE, await admin.list_messaging_queues(vhost=vhost, name=name))
    bindings = await admin.list_bindings(vhost=vhost, kind=QUEUE, name=name)
    listing = await admin.list_consumers(vhost=vhost, queue=name)
    consumers = sorted(listing.items, key=lambda each: -each.unacknowledged)[:PAGE_ROWS]
    return visit.page(
        "messaging_queue.html",
        queue=queue,
        has_topic=bool(queue.topic) and await _exists(visit, queue.topic),
        is_dead_letter_queue=is_dead_letter_queue(name),
        bindings=visit.paged(bindings),
        listing=listing,
        consumers=consumers,
    )


async def _exists(visit: Visit, topic: str) -> bool:
    try:
        await visit.admin.describe_topic(topic)
    except ClientError as error:
        return not isinstance(error, TopicUnknown)
    return True


async def create_queue(visit: Visit) -> Response:
    """Create a durable queue."""
    name, vhost, arguments = visit.form["name"].strip(), _vhost(visit.form), _arguments(visit)
    is_new = await visit.admin.declare_messaging_queue(name, vhost=vhost, arguments=arguments)
    notice = _created(f"Queue {name}", is_new=is_new)
    return visit.done(notice, "/messaging/queue", vhost=vhost, queue=name)


async def purge_queue(visit: Visit) -> Response:
    """Drop the ready messages. The visitor must have typed the queue's name."""
    name, vhost = _confirmed(visit, QUEUE), _vhost(visit.query)
    dropped = counted(await visit.admin.purge_messaging_queue(name, vhost=vhost), "message")
    return visit.done(f"Dropped {dropped}.", visit.path, vhost=vhost, queue=name)


async def delete_queue(visit: Visit) -> Response:
    """Delete a queue. The visitor must have typed its name."""
    name = _confirmed(visit, QUEUE)
    await visit.admin.delete_messaging_queue(name, vhost=_vhost(visit.query))
    return visit.done(f"Queue {name} was deleted.", "/messaging")


# Exchanges and bindings.


async def exchange_list(visit: Visit) -> Response:
    """List the exchanges of all virtual hosts. The unused built-in ones come last."""
    survey = await visit.survey("exchanges", visit.admin.list_exchanges)
    found = visit.matching(survey.value or [], lambda each: f"{each.vhost} {each.name}")
    found.sort(key=lambda each: each.name.startswith("amq.") and not each.bindings)
    return visit.page("messaging_exchanges.html", survey=survey, exchanges=visit.paged(found))


async def one_exchange(visit: Visit) -> Response:
    """Show an exchange with the bindings from it and to it."""
    admin, vhost, name = visit.admin, _vhost(visit.query), visit.query[EXCHANGE]
    exchange = _only(visit, EXCHANGE, await admin.list_exchanges(vhost=vhost, name=name))
    bindings = await admin.list_bindings(vhost=vhost, kind=EXCHANGE, name=name)
    return visit.page("messaging_exchange.html", exchange=exchange, bindings=visit.paged(bindings))


async def create_exchange(visit: Visit) -> Response:
    """Create a durable exchange."""
    name, vhost = visit.form["name"].strip(), _vhost(visit.form)
    is_new = await visit.admin.declare_exchange(
        name, visit.form["type"], vhost=vhost, arguments=_arguments(visit)
    )
    notice = _created(f"Exchange {name}", is_new=is_new)
    return visit.done(notice, "/messaging/exchange", vhost=vhost, exchange=name)


async def delete_exchange(visit: Visit) -> Response:
    """Delete an exchange. The visitor must have typed its name."""
    name = _confirmed(visit, EXCHANGE)
    await visit.admin.delete_exchange(name, vhost=_vhost(visit.query))
    return visit.done(f"Exchange {name} was deleted.", "/messaging/exchanges")


async def bind(visit: Visit) -> Response:
    """Bind a destination to the page's exchange, or that exchange to a topic."""
    form, name, vhost = visit.form, visit.query[EXCHANGE], _vhost(visit.query)
    other = form["name"].strip()
    ends = name, EXCHANGE, other, form["kind"]
    if form["kind"] == "from topic":
        ends = other, "topic", name, EXCHANGE
    fields = dict(zip(_BINDING_FIELDS, (*ends, form["key"].strip()), strict=True))
    if why := why_mistaken(name, fields["key"]):
        raise ValueError(why)
    is_new = await visit.admin.declare_binding(**fields, vhost=vhost, arguments=_arguments(visit))
    return visit.done(
        _created("The binding", is_new=is_new), visit.path, vhost=vhost, exchange=name
    )


async def unbind(visit: Visit) -> Response:
    """Delete the binding that the form's hidden fields describe."""
    fields, vhost = {name: visit.form[name] for name in _BINDING_FIELDS}, _vhost(visit.query)
    existed = await visit.admin.delete_binding(**fields, vhost=vhost, arguments=_arguments(visit))
    notice = "The binding was removed." if existed else "The binding no longer exists."
    return visit.done(
        notice, visit.path, vhost=vhost, queue=visit.query[QUEUE], exchange=visit.query[EXCHANGE]
    )


# Connections and virtual hosts.


async def connection_list(visit: Visit) -> Response:
    """List the connections of all nodes, oldest first."""
    listing = await visit.admin.list_connections()
    found = visit.matching(
        listing.items,
        lambda e: f"{e.connection_id} {e.vhost} {e.user} {e.address} {e.name} {e.protocol}",
    )
    found.sort(key=lambda each: each.opened_at_ms)
    return visit.page("messaging_connections.html", listing=listing, connections=visit.paged(found))


async def close_connection(visit: Visit) -> Response:
    """Close a connection."""
    was_open = await visit.admin.close_connection(visit.form["id"])
    return visit.done(f"The connection {'was' if was_open else 'had already'} closed.", visit.path)


async def vhost_list(visit: Visit) -> Response:
    """List the virtual hosts."""
    vhosts = visit.paged(await visit.admin.list_virtual_hosts())
    return visit.page("messaging_vhosts.html", vhosts=vhosts)


async def create_vhost(visit: Visit) -> Response:
    """Create a virtual host."""
    is_new = await visit.admin.create_virtual_host(name := visit.form["name"].strip())
    return visit.done(_created(f"Virtual host {name}", is_new=is_new), visit.path)


def _vhost(fields: Fields) -> str:
    return fields["vhost"] or DEFAULT_VHOST


def _arguments(visit: Visit) -> dict[str, Any]:
    try:
        return parse_arguments(visit.form["arguments"].strip())
    except StreamlogError as error:
        raise ValueError(error.message) from None


def _only(visit: Visit, kind: str, found: Sequence[T]) -> T:
    """Return the queue or exchange that the query names, or raise a ClientError if none was found."""
    if not found:
        vhost, name = _vhost(visit.query), visit.query[kind]
        reason = Reason.UNKNOWN_QUEUE if kind == QUEUE else Reason.UNKNOWN_EXCHANGE
        raise rejected(
            reason, f"the virtual host {vhost!r} has no {kind} {name!r} that you may see"
        )
    return found[0]


def _confirmed(visit: Visit, kind: str) -> str:
    """Return the name of the queue or exchange. Raises ValueError unless the visitor has typed it."""
    if visit.form["confirm"].strip() != (name := visit.query[kind]).strip():
        raise ValueError(f"type {name} to confirm; nothing was changed")
    return name


def _created(what: str, *, is_new: bool) -> str:
    return f"{what} was created." if is_new else f"{what} exists already."


PAGES: Final = {
    "/messaging": Page(queue_list, {"create": create_queue}),
    "/messaging/queue": Page(
        one_queue, {"purge": purge_queue, "delete": delete_queue, "unbind": unbind}
    ),
    "/messaging/exchanges": Page(exchange_list, {"create": create_exchange}),
    "/messaging/exchange": Page(
        one_exchange, {"bind": bind, "unbind": unbind, "delete": delete_exchange}
    ),
    "/messaging/connections": Page(connection_list, {"close": close_connection}),
    "/messaging/vhosts": Page(vhost_list, {"create": create_vhost}),
}
