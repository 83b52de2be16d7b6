"""The pages for MQTT's bindings, sessions and retained messages."""

from __future__ import annotations

from typing import Any, Final

from starlette.responses import Response

from streamlog.model.messaging.names import DEFAULT_VHOST
from streamlog.model.text import format_count
from streamlog.tools.console.visit import PageHandlers, PageVisit

LISTED_MAX: Final = 1_000
"""The most MQTT sessions or retained messages that a page fetches. Its search form finds the others."""
PREVIEW_BYTES: Final = 80
PAYLOAD_BYTES: Final = 16 << 10


async def overview(page_request: PageVisit) -> Response:
    """Show MQTT's usage totals, and the bindings between MQTT topics and streamlog topics."""
    usage = await page_request.admin.describe_mqtt()
    bindings = await page_request.admin.list_mqtt_bindings()
    return page_request.page(
        "mqtt_bindings.html", usage=usage, bindings=page_request.paged(bindings)
    )


async def bind(visit: PageVisit) -> Response:
    """Create a binding that forwards MQTT messages to a streamlog topic, or its records to MQTT."""
    is_new = await visit.admin.bind_mqtt(**_binding_from_form(visit))
    return visit.redirect_with_message(
        f"The binding {'was created' if is_new else 'exists already'}.", visit.path
    )


async def unbind(page_request: PageVisit) -> Response:
    """Delete the binding that the form's hidden fields describe."""
    was_removed = await page_request.admin.unbind_mqtt(**_binding_from_form(page_request))
    return page_request.redirect_with_message(
        f"The binding {'was removed' if was_removed else 'no longer exists'}.", page_request.path
    )


def _binding_from_form(page_request: PageVisit) -> dict[str, Any]:
    topics = {name: page_request.form[name].strip() or None for name in ("to_topic", "from_topic")}
    vhost = page_request.form["vhost"] or DEFAULT_VHOST
    return {"topic_filter": page_request.form["topic_filter"] or None, "vhost": vhost, **topics}


async def show_session_list(page_request: PageVisit) -> Response:
    """Show the MQTT sessions. A search for one client id also shows that client's subscriptions."""
    sessions = await page_request.admin.list_mqtt_sessions(
        user=page_request.query["user"] or None,
        client_id=page_request.query["client"] or None,
        only_full=bool(page_request.query["full"]),
        limit=LISTED_MAX,
    )
    return page_request.page(
        "mqtt_sessions.html", sessions=page_request.paged(sessions), most=LISTED_MAX
    )


async def delete_session(page_request: PageVisit) -> Response:
    """Delete the MQTT session that the form names."""
    form = page_request.form
    was_deleted = await page_request.admin.delete_mqtt_session(
        form["client"], user=form["user"], vhost=form["vhost"]
    )
    return page_request.redirect_with_message(
        f"The session {'was deleted' if was_deleted else 'had ended'}.", page_request.path
    )


async def show_retained_messages(page_request: PageVisit) -> Response:
    """List retained messages. A search for one topic shows more of its payload."""
    topic_filter = page_request.query["q"] or "#"
    payload_bytes = PREVIEW_BYTES if "+" in topic_filter or "#" in topic_filter else PAYLOAD_BYTES
    retained_messages = await page_request.admin.list_retained_messages(
        topic_filter, payload_bytes=payload_bytes, limit=LISTED_MAX
    )
    return page_request.page(
        "mqtt_retained.html", messages=page_request.paged(retained_messages), most=LISTED_MAX
    )


async def delete_retained(page_request: PageVisit) -> Response:
    """Delete one retained message."""
    deleted_count = await page_request.admin.delete_retained_messages(
        page_request.form["topic"], vhost=page_request.form["vhost"]
    )
    return page_request.redirect_with_message(
        f"Deleted {format_count(deleted_count, 'retained message')}.",
        page_request.path,
        q=page_request.query["q"],
    )


PAGES: Final = {
    "/messaging/mqtt": PageHandlers(overview, {"bind": bind, "unbind": unbind}),
    "/messaging/sessions": PageHandlers(show_session_list, {"delete": delete_session}),
    "/messaging/retained": PageHandlers(show_retained_messages, {"delete": delete_retained}),
}
