"""Gives a new MQTT subscription the retained messages, which its node fetches from the central hub.

While the node is fetching, a *watch* at the session's hub records the retained messages that arrive
there. Those replace the fetched ones for the same keys, and the subscription begins in the same
step. The central hub stores each retained message before any other hub gets it.

Invariant: each retained message is fetched, recorded by a watch, or delivered to the subscription.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from streamlog.messaging.hub.routes import RouteKey
from streamlog.messaging.hub.rows import HubMessage, HubRetainedMessage, HubRows, HubSession
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.partitions.leader_calls import leader_unavailable_error

FETCHED_MESSAGES_MAX: Final = 100

_RetainedUpdates = dict[str, tuple[int, HubRetainedMessage | None]]
"""The newest retained message of each routing key, with the central hub's logical time for it.

The time is a value of `HubRows.position`. None in place of the message stands for a deletion.
"""


class RetainedWatches:
    """Keeps a new MQTT subscription from missing retained messages that change while it starts.

    The subscriber's node fetches the existing retained messages from the central hub. Meanwhile, a
    *watch* at this hub records those that arrive. Watches are not stored, because a node repeats a
    subscription that fails.
    """

    def __init__(self, rows: HubRows) -> None:
        self._rows = rows
        self.by_route: dict[RouteKey, dict[HubSession, _RetainedUpdates]] = {}
        self._patterns_by_session: dict[HubSession, dict[str, None]] = {}
        self._fetched_messages: dict[int, HubMessage] = {}
        """A cache of the retained messages fetched from the central hub, by their row numbers there.

        It lets the sessions that get the same message share one stored copy.
        """

    def begin(self, session: HubSession, pattern: str) -> None:
        """Start, or start again, recording the retained messages that match a session's new pattern.

        Every node must already route the pattern's messages to this hub.
        """
        self.by_route.setdefault((session.vhost, pattern), {})[session] = {}
        self._patterns_by_session.setdefault(session, {})[pattern] = None

    def record_update(
        self,
        routes: Iterable[RouteKey],
        routing_key: str,
        central_position: int,
        retained_message: HubRetainedMessage | None,
    ) -> None:
        """Record a new or deleted retained message for the starting subscriptions to these patterns."""
        for route in routes:
            for updates_by_key in self.by_route.get(route, {}).values():
                updates_by_key[routing_key] = central_position, retained_message

    def merge_with_page(
        self, session: HubSession, pattern: str, page: pb.RetainedPage
    ) -> list[HubRetainedMessage]:
        """Return a page of retained messages from the central hub, with the changes since its fetch.

        Raise LEADER_NOT_AVAILABLE if the recording of changes for this subscription was lost in a
        failover.
        """
        if (updates_by_key := self.by_route.get((session.vhost, pattern), {}).get(session)) is None:
            raise leader_unavailable_error("the session's hub has changed during the subscription")
        newer_messages_by_key = {
            key: retained_message
            for key, (update_position, retained_message) in updates_by_key.items()
            if not 0 < update_position <= page.position
        }
        page_messages = [
            HubRetainedMessage(
                session.vhost,
                retained_row.key,
                "",
                self._deduplicate(
                    retained_row.message, HubMessage(message.record, message.expires_at_ms)
                ),
                retained_row.qos,
            )
            for retained_row, message in zip(page.rows, page.messages, strict=True)
            if retained_row.key not in newer_messages_by_key
        ]
        return (
            page_messages
            if page.after
            else [*page_messages, *filter(None, newer_messages_by_key.values())]
        )

    def _deduplicate(self, message_number: int, fetched_message: HubMessage) -> HubMessage:
        """Return the stored copy of a fetched retained message if this hub has one, or else `fetched_message`."""
        cached_message = self._fetched_messages.get(message_number)
        if cached_message and self._rows.by_number.get(cached_message.number) is cached_message:
            return cached_message
        self._fetched_messages[message_number] = fetched_message
        return fetched_message

    def end(self, session: HubSession, pattern: str | None = None) -> list[RouteKey]:
        """Stop recording retained messages for one of a session's patterns, or for all of them.

        Return the virtual host and the pattern of each recording that has ended.
        """
        patterns = self._patterns_by_session.get(session, {})
        routes = [
            (session.vhost, watched_pattern)
            for watched_pattern in patterns
            if pattern in (None, watched_pattern)
        ]
        for route in routes:
            del self.by_route[route][session], patterns[route[1]]
            if not self.by_route[route]:
                del self.by_route[route]
        if not patterns:
            self._patterns_by_session.pop(session, None)
        return routes

    def forget_unused(self) -> None:
        """Remove the cached retained messages that no subscriber's backlog holds any longer."""
        if self._fetched_messages:
            rows = self._rows.by_number
            used_entries = [
                cache_entry
                for cache_entry in self._fetched_messages.items()
                if rows.get(cache_entry[1].number) is cache_entry[1]
            ]
            self._fetched_messages = dict(used_entries[-FETCHED_MESSAGES_MAX:])
