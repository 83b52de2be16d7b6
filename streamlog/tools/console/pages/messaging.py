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


async def show_queue_list(page_request: PageVisit) -> Response:
    """List the queues of all virtual hosts."""
    queues_query = await page_request.survey(
        "messaging queues", page_request.admin.list_messaging_queues
    )
    queues = page_request.filter_by_search(
        queues_query.value or [], lambda queue: f"{queue.vhost} {queue.name}"
    )
    if (sort_field := page_request.query["sort"]) in _SORTABLE_COUNTS:
        queues.sort(key=lambda queue: -(getattr(queue, sort_field) or 0))
    return page_request.page(
        "messaging_queues.html", survey=queues_query, queues=page_request.paged(queues)
    )


async def show_queue(page_request: PageVisit) -> Response:
    """Show a queue with its bindings, and the consumers that hold the most messages."""
    admin = page_request.admin
    vhost = _vhost_or_default(page_request.query)
    name = page_request.query[QUEUE]
    queue = _first_or_not_found(
        page_request, QUEUE, await admin.list_messaging_queues(vhost=vhost, name=name)
    )
    bindings = await admin.list_bindings(vhost=vhost, kind=QUEUE, name=name)
    consumer_listing = await admin.list_consumers(vhost=vhost, queue=name)
    consumers = sorted(consumer_listing.items, key=lambda consumer: -consumer.unacknowledged)[
        :PAGE_ROWS
    ]
    return page_request.page(
        "messaging_queue.html",
        queue=queue,
        has_topic=bool(queue.topic) and await _topic_exists(page_request, queue.topic),
        is_dead_letter_queue=is_dead_letter_queue(name),
        bindings=page_request.paged(bindings),
        listing=consumer_listing,
        consumers=consumers,
    )


async def _topic_exists(page_request: PageVisit, topic: str) -> bool:
    try:
        await page_request.admin.describe_topic(topic)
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
    dropped_count_text = format_count(
        await visit.admin.purge_messaging_queue(name, vhost=vhost), "message"
    )
    return visit.redirect_with_message(
        f"Dropped {dropped_count_text}.", visit.path, vhost=vhost, queue=name
    )


async def delete_queue(visit: PageVisit) -> Response:
    """Delete a queue. The visitor must have typed its name."""
    name = _confirmed_name(visit, QUEUE)
    await visit.admin.delete_messaging_queue(name, vhost=_vhost_or_default(visit.query))
    return visit.redirect_with_message(f"Queue {name} was deleted.", "/messaging")


# Exchanges and bindings.


async def show_exchange_list(page_request: PageVisit) -> Response:
    """List the exchanges of all virtual hosts. The unused built-in ones come last."""
    exchanges_query = await page_request.survey("exchanges", page_request.admin.list_exchanges)
    exchanges = page_request.filter_by_search(
        exchanges_query.value or [], lambda exchange: f"{exchange.vhost} {exchange.name}"
    )
    exchanges.sort(key=lambda exchange: exchange.name.startswith("amq.") and not exchange.bindings)
    return page_request.page(
        "messaging_exchanges.html", survey=exchanges_query, exchanges=page_request.paged(exchanges)
    )


async def show_exchange(page_request: PageVisit) -> Response:
    """Show an exchange with the bindings from it and to it."""
    admin = page_request.admin
    vhost = _vhost_or_default(page_request.query)
    name = page_request.query[EXCHANGE]
    exchange = _first_or_not_found(
        page_request, EXCHANGE, await admin.list_exchanges(vhost=vhost, name=name)
    )
    bindings = await admin.list_bindings(vhost=vhost, kind=EXCHANGE, name=name)
    return page_request.page(
        "messaging_exchange.html", exchange=exchange, bindings=page_request.paged(bindings)
    )


async def create_exchange(page_request: PageVisit) -> Response:
    """Create a durable exchange."""
    name = page_request.form["name"].strip()
    vhost = _vhost_or_default(page_request.form)
    is_new = await page_request.admin.declare_exchange(
        name, page_request.form["type"], vhost=vhost, arguments=_parse_form_arguments(page_request)
    )
    notice = _creation_message(f"Exchange {name}", is_new=is_new)
    return page_request.redirect_with_message(
        notice, "/messaging/exchange", vhost=vhost, exchange=name
    )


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
    other_end_name = form["name"].strip()
    binding_ends = name, EXCHANGE, other_end_name, form["kind"]
    if form["kind"] == "from topic":
        binding_ends = other_end_name, "topic", name, EXCHANGE
    fields = dict(zip(_BINDING_FIELDS, (*binding_ends, form["key"].strip()), strict=True))
    if error_message := explain_foreign_wildcards(name, fields["key"]):
        raise ValueError(error_message)
    is_new = await visit.admin.declare_binding(
        **fields, vhost=vhost, arguments=_parse_form_arguments(visit)
    )
    return visit.redirect_with_message(
        _creation_message("The binding", is_new=is_new), visit.path, vhost=vhost, exchange=name
    )


async def unbind(page_request: PageVisit) -> Response:
    """Delete the binding that the form's hidden fields describe."""
    fields = {name: page_request.form[name] for name in _BINDING_FIELDS}
    vhost = _vhost_or_default(page_request.query)
    was_deleted = await page_request.admin.delete_binding(
        **fields, vhost=vhost, arguments=_parse_form_arguments(page_request)
    )
    notice = "The binding was removed." if was_deleted else "The binding no longer exists."
    return page_request.redirect_with_message(
        notice,
        page_request.path,
        vhost=vhost,
        queue=page_request.query[QUEUE],
        exchange=page_request.query[EXCHANGE],
    )


# Connections and virtual hosts.


async def show_connection_list(page_request: PageVisit) -> Response:
    """List the connections of all nodes, oldest first."""
    listing = await page_request.admin.list_connections()
    connections = page_request.filter_by_search(
        listing.items,
        lambda connection: (
            f"{connection.connection_id} {connection.vhost} {connection.user} {connection.address} {connection.name} {connection.protocol}"
        ),
    )
    connections.sort(key=lambda connection: connection.opened_at_ms)
    return page_request.page(
        "messaging_connections.html", listing=listing, connections=page_request.paged(connections)
    )


async def close_connection(visit: PageVisit) -> Response:
    """Close the client connection that the form names."""
    was_open = await visit.admin.close_connection(visit.form["id"])
    return visit.redirect_with_message(
        f"The connection {'was' if was_open else 'had already'} closed.", visit.path
    )


async def show_vhost_list(page_request: PageVisit) -> Response:
    """List the virtual hosts."""
    vhosts = page_request.paged(await page_request.admin.list_virtual_hosts())
    return page_request.page("messaging_vhosts.html", vhosts=vhosts)


async def create_vhost(page_request: PageVisit) -> Response:
    """Create a virtual host."""
    is_new = await page_request.admin.create_virtual_host(name := page_request.form["name"].strip())
    return page_request.redirect_with_message(
        _creation_message(f"Virtual host {name}", is_new=is_new), page_request.path
    )


def _vhost_or_default(fields: RequestFields) -> str:
    return fields["vhost"] or DEFAULT_VHOST


def _parse_form_arguments(page_request: PageVisit) -> dict[str, Any]:
    try:
        return parse_arguments(page_request.form["arguments"].strip())
    except StreamlogError as error:
        raise ValueError(error.message) from None


def _first_or_not_found(page_request: PageVisit, kind: str, matches: Sequence[T]) -> T:
    """Return the queue or exchange that a lookup found, or raise a "not found" ClientError."""
    if not matches:
        vhost = _vhost_or_default(page_request.query)
        name = page_request.query[kind]
        reason = Reason.UNKNOWN_QUEUE if kind == QUEUE else Reason.UNKNOWN_EXCHANGE
        raise local_error(
            reason, f"the virtual host {vhost!r} has no {kind} {name!r} that you may see"
        )
    return matches[0]


def _confirmed_name(page_request: PageVisit, kind: str) -> str:
    """Return the name of the page's queue or exchange, once the visitor has typed it to confirm.

    Raises ValueError if the form's field `confirm` has another text.
    """
    if page_request.form["confirm"].strip() != (name := page_request.query[kind]).strip():
        raise ValueError(f"type {name} to confirm; nothing was changed")
    return name


def _creation_message(subject: str, *, is_new: bool) -> str:
    return f"{subject} was created." if is_new else f"{subject} exists already."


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
