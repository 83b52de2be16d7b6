"""The pages for MQTT's bindings, sessions and retained messages."""

from __future__ import annotations

from typing import Any, Final

from starlette.responses import Response

from streamlog.model.messaging.names import DEFAULT_VHOST
from streamlog.model.text import format_count
from streamlog.tools.console.visit import PageHandlers, PageVisit

LISTED_MAX: Final = 1_000
"""A page fetches at most this many entries. Its search form finds the others."""
PREVIEW_BYTES: Final = 80
PAYLOAD_BYTES: Final = 16 << 10


async def overview(visit: PageVisit) -> Response:
    """Show MQTT's usage totals, and the bindings between MQTT topics and streamlog topics."""
    usage = await visit.admin.describe_mqtt()
    bindings = await visit.admin.list_mqtt_bindings()
    return visit.page("mqtt_bindings.html", usage=usage, bindings=visit.paged(bindings))


async def bind(visit: PageVisit) -> Response:
    """Create a binding that forwards MQTT messages to a streamlog topic, or its records to MQTT."""
    is_new = await visit.admin.bind_mqtt(**_binding_from_form(visit))
    return visit.redirect_with_message(
        f"The binding {'was created' if is_new else 'exists already'}.", visit.path
    )


async def unbind(visit: PageVisit) -> Response:
    """Delete the binding that the form's hidden fields describe."""
    existed = await visit.admin.unbind_mqtt(**_binding_from_form(visit))
    return visit.redirect_with_message(
        f"The binding {'was removed' if existed else 'no longer exists'}.", visit.path
    )


def _binding_from_form(visit: PageVisit) -> dict[str, Any]:
    topics = {name: visit.form[name].strip() or None for name in ("to_topic", "from_topic")}
    vhost = visit.form["vhost"] or DEFAULT_VHOST
    return {"topic_filter": visit.form["topic_filter"] or None, "vhost": vhost, **topics}


async def show_session_list(visit: PageVisit) -> Response:
    """Show the MQTT sessions. A search for one client id also shows that client's subscriptions."""
    found = await visit.admin.list_mqtt_sessions(
        user=visit.query["user"] or None,
        client_id=visit.query["client"] or None,
        only_full=bool(visit.query["full"]),
        limit=LISTED_MAX,
    )
    return visit.page("mqtt_sessions.html", sessions=visit.paged(found), most=LISTED_MAX)


async def delete_session(visit: PageVisit) -> Response:
    """Delete the MQTT session that the form names."""
    form = visit.form
    existed = await visit.admin.delete_mqtt_session(
        form["client"], user=form["user"], vhost=form["vhost"]
    )
    return visit.redirect_with_message(
        f"The session {'was deleted' if existed else 'had ended'}.", visit.path
    )


async def show_retained_messages(visit: PageVisit) -> Response:
    """List retained messages. A search for one topic shows more of its payload."""
    text = visit.query["q"] or "#"
    size = PREVIEW_BYTES if "+" in text or "#" in text else PAYLOAD_BYTES
    found = await visit.admin.list_retained_messages(text, payload_bytes=size, limit=LISTED_MAX)
    return visit.page("mqtt_retained.html", messages=visit.paged(found), most=LISTED_MAX)


async def delete_retained(visit: PageVisit) -> Response:
    """Delete one retained message."""
    count = await visit.admin.delete_retained_messages(
        visit.form["topic"], vhost=visit.form["vhost"]
    )
    return visit.redirect_with_message(
        f"Deleted {format_count(count, 'retained message')}.", visit.path, q=visit.query["q"]
    )


PAGES: Final = {
    "/messaging/mqtt": PageHandlers(overview, {"bind": bind, "unbind": unbind}),
    "/messaging/sessions": PageHandlers(show_session_list, {"delete": delete_session}),
    "/messaging/retained": PageHandlers(show_retained_messages, {"delete": delete_retained}),
}
