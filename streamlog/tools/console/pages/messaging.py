"""The pages for the virtual hosts, exchanges, queues, bindings and connections of AMQP clients."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, TypeVar

from starlette.responses import Response

from streamlog.client.errors import ClientError, TopicUnknown, local_error
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.arguments import parse_arguments
from streamlog.model.messaging.entities import is_dead_letter_queue
from streamlog.model.messaging.entries import EXCHANGE, QUEUE
from streamlog.model.messaging.mqtt_topics import explain_foreign_wildcards
from streamlog.model.messaging.names import DEFAULT_VHOST
from streamlog.model.text import format_count
from streamlog.tools.console.visit import PAGE_ROWS, PageHandlers, PageVisit, RequestFields

T = TypeVar("T")

_SORTABLE_COUNTS: Final = ("ready", "unacknowledged", "consumers")
_BINDING_FIELDS: Final = ("source", "source_kind", "destination", "destination_kind", "key")


# Queues.


async def show_queue_list(visit: PageVisit) -> Response:
    """List the queues of all virtual hosts."""
    survey = await visit.survey("messaging queues", visit.admin.list_messaging_queues)
    queues = visit.filter_by_search(survey.value or [], lambda each: f"{each.vhost} {each.name}")
    if (sort := visit.query["sort"]) in _SORTABLE_COUNTS:
        queues.sort(key=lambda each: -(getattr(each, sort) or 0))
    return visit.page("messaging_queues.html", survey=survey, queues=visit.paged(queues))


async def show_queue(visit: PageVisit) -> Response:
    """Show a queue with its bindings, and the consumers that hold the most messages."""
    admin = visit.admin
    vhost = _vhost_or_default(visit.query)
    name = visit.query[QUEUE]
    queue = _first_or_not_found(
        visit, QUEUE, await admin.list_messaging_queues(vhost=vhost, name=name)
    )
    bindings = await admin.list_bindings(vhost=vhost, kind=QUEUE, name=name)
    listing = await admin.list_consumers(vhost=vhost, queue=name)
    consumers = sorted(listing.items, key=lambda each: -each.unacknowledged)[:PAGE_ROWS]
    return visit.page(
        "messaging_queue.html",
        queue=queue,
        has_topic=bool(queue.topic) and await _topic_exists(visit, queue.topic),
        is_dead_letter_queue=is_dead_letter_queue(name),
        bindings=visit.paged(bindings),
        listing=listing,
        consumers=consumers,
    )


async def _topic_exists(visit: PageVisit, topic: str) -> bool:
    try:
        await visit.admin.describe_topic(topic)
    except ClientError as error:
        return not isinstance(error, TopicUnknown)
    return True


async def create_queue(visit: PageVisit) -> Response:
    """Create a durable queue."""
    name = visit.form["name"].strip()
    vhost = _vhost_or_default(visit.form)
    arguments = _parse_form_arguments(visit)
    is_new = await visit.admin.declare_messaging_queue(name, vhost=vhost, arguments=arguments)
    notice = _creation_message(f"Queue {name}", is_new=is_new)
    return visit.redirect_with_message(notice, "/messaging/queue", vhost=vhost, queue=name)


async def purge_queue(visit: PageVisit) -> Response:
    """Delete a queue's ready messages. The visitor must have typed its name to confirm."""
    name = _confirmed_name(visit, QUEUE)
    vhost = _vhost_or_default(visit.query)
    dropped = format_count(await visit.admin.purge_messaging_queue(name, vhost=vhost), "message")
    return visit.redirect_with_message(f"Dropped {dropped}.", visit.path, vhost=vhost, queue=name)


async def delete_queue(visit: PageVisit) -> Response:
    """Delete a queue. The visitor must have typed its name."""
    name = _confirmed_name(visit, QUEUE)
    await visit.admin.delete_messaging_queue(name, vhost=_vhost_or_default(visit.query))
    return visit.redirect_with_message(f"Queue {name} was deleted.", "/messaging")


# Exchanges and bindings.


async def show_exchange_list(visit: PageVisit) -> Response:
    """List the exchanges of all virtual hosts. The unused built-in ones come last."""
    survey = await visit.survey("exchanges", visit.admin.list_exchanges)
    found = visit.filter_by_search(survey.value or [], lambda each: f"{each.vhost} {each.name}")
    found.sort(key=lambda each: each.name.startswith("amq.") and not each.bindings)
    return visit.page("messaging_exchanges.html", survey=survey, exchanges=visit.paged(found))


async def show_exchange(visit: PageVisit) -> Response:
    """Show an exchange with the bindings from it and to it."""
    admin = visit.admin
    vhost = _vhost_or_default(visit.query)
    name = visit.query[EXCHANGE]
    exchange = _first_or_not_found(
        visit, EXCHANGE, await admin.list_exchanges(vhost=vhost, name=name)
    )
    bindings = await admin.list_bindings(vhost=vhost, kind=EXCHANGE, name=name)
    return visit.page("messaging_exchange.html", exchange=exchange, bindings=visit.paged(bindings))


async def create_exchange(visit: PageVisit) -> Response:
    """Create a durable exchange."""
    name = visit.form["name"].strip()
    vhost = _vhost_or_default(visit.form)
    is_new = await visit.admin.declare_exchange(
        name, visit.form["type"], vhost=vhost, arguments=_parse_form_arguments(visit)
    )
    notice = _creation_message(f"Exchange {name}", is_new=is_new)
    return visit.redirect_with_message(notice, "/messaging/exchange", vhost=vhost, exchange=name)


async def delete_exchange(visit: PageVisit) -> Response:
    """Delete an exchange. The visitor must have typed its name."""
    name = _confirmed_name(visit, EXCHANGE)
    await visit.admin.delete_exchange(name, vhost=_vhost_or_default(visit.query))
    return visit.redirect_with_message(f"Exchange {name} was deleted.", "/messaging/exchanges")


async def bind(visit: PageVisit) -> Response:
    """Create the binding that the form describes for the page's exchange.

    It leads from the exchange to a destination, or from a topic to the exchange.
    """
    form = visit.form
    name = visit.query[EXCHANGE]
    vhost = _vhost_or_default(visit.query)
    other = form["name"].strip()
    ends = name, EXCHANGE, other, form["kind"]
    if form["kind"] == "from topic":
        ends = other, "topic", name, EXCHANGE
    fields = dict(zip(_BINDING_FIELDS, (*ends, form["key"].strip()), strict=True))
    if why := explain_foreign_wildcards(name, fields["key"]):
        raise ValueError(why)
    is_new = await visit.admin.declare_binding(
        **fields, vhost=vhost, arguments=_parse_form_arguments(visit)
    )
    return visit.redirect_with_message(
        _creation_message("The binding", is_new=is_new), visit.path, vhost=vhost, exchange=name
    )


async def unbind(visit: PageVisit) -> Response:
    """Delete the binding that the form's hidden fields describe."""
    fields = {name: visit.form[name] for name in _BINDING_FIELDS}
    vhost = _vhost_or_default(visit.query)
    existed = await visit.admin.delete_binding(
        **fields, vhost=vhost, arguments=_parse_form_arguments(visit)
    )
    notice = "The binding was removed." if existed else "The binding no longer exists."
    return visit.redirect_with_message(
        notice, visit.path, vhost=vhost, queue=visit.query[QUEUE], exchange=visit.query[EXCHANGE]
    )


# Connections and virtual hosts.


async def show_connection_list(visit: PageVisit) -> Response:
    """List the connections of all nodes, oldest first."""
    listing = await visit.admin.list_connections()
    found = visit.filter_by_search(
        listing.items,
        lambda e: f"{e.connection_id} {e.vhost} {e.user} {e.address} {e.name} {e.protocol}",
    )
    found.sort(key=lambda each: each.opened_at_ms)
    return visit.page("messaging_connections.html", listing=listing, connections=visit.paged(found))


async def close_connection(visit: PageVisit) -> Response:
    """Close the client connection that the form names."""
    was_open = await visit.admin.close_connection(visit.form["id"])
    return visit.redirect_with_message(
        f"The connection {'was' if was_open else 'had already'} closed.", visit.path
    )


async def show_vhost_list(visit: PageVisit) -> Response:
    """List the virtual hosts."""
    vhosts = visit.paged(await visit.admin.list_virtual_hosts())
    return visit.page("messaging_vhosts.html", vhosts=vhosts)


async def create_vhost(visit: PageVisit) -> Response:
    """Create a virtual host."""
    is_new = await visit.admin.create_virtual_host(name := visit.form["name"].strip())
    return visit.redirect_with_message(
        _creation_message(f"Virtual host {name}", is_new=is_new), visit.path
    )


def _vhost_or_default(fields: RequestFields) -> str:
    return fields["vhost"] or DEFAULT_VHOST


def _parse_form_arguments(visit: PageVisit) -> dict[str, Any]:
    try:
        return parse_arguments(visit.form["arguments"].strip())
    except StreamlogError as error:
        raise ValueError(error.message) from None


def _first_or_not_found(visit: PageVisit, kind: str, found: Sequence[T]) -> T:
    """Return the queue or exchange that a lookup found, or raise a "not found" ClientError."""
    if not found:
        vhost = _vhost_or_default(visit.query)
        name = visit.query[kind]
        reason = Reason.UNKNOWN_QUEUE if kind == QUEUE else Reason.UNKNOWN_EXCHANGE
        raise local_error(
            reason, f"the virtual host {vhost!r} has no {kind} {name!r} that you may see"
        )
    return found[0]


def _confirmed_name(visit: PageVisit, kind: str) -> str:
    """Return the name of the page's queue or exchange, once the visitor has typed it to confirm.

    Raises ValueError if the form's field `confirm` has another text.
    """
    if visit.form["confirm"].strip() != (name := visit.query[kind]).strip():
        raise ValueError(f"type {name} to confirm; nothing was changed")
    return name


def _creation_message(what: str, *, is_new: bool) -> str:
    return f"{what} was created." if is_new else f"{what} exists already."


PAGES: Final = {
    "/messaging": PageHandlers(show_queue_list, {"create": create_queue}),
    "/messaging/queue": PageHandlers(
        show_queue, {"purge": purge_queue, "delete": delete_queue, "unbind": unbind}
    ),
    "/messaging/exchanges": PageHandlers(show_exchange_list, {"create": create_exchange}),
    "/messaging/exchange": PageHandlers(
        show_exchange, {"bind": bind, "unbind": unbind, "delete": delete_exchange}
    ),
    "/messaging/connections": PageHandlers(show_connection_list, {"close": close_connection}),
    "/messaging/vhosts": PageHandlers(show_vhost_list, {"create": create_vhost}),
}
