"""The methods of `Admin` for MQTT."""

from __future__ import annotations

from typing import Any

from streamlog.client.arguments import check_text, checked_uint32
from streamlog.client.operate.messaging import MessagingAdminMethods, checked_filters
from streamlog.client.operate.mqtt_views import MqttBinding, MqttSession, MqttUsage, RetainedMessage
from streamlog.client.operate.views import dataclass_from_proto
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import EXCHANGE, TOPIC
from streamlog.model.messaging.mqtt_topics import (
    filter_of_pattern,
    pattern_of_filter,
    to_amqp_wildcards,
)
from streamlog.model.messaging.names import TOPIC_EXCHANGE
from streamlog.v1 import mqtt_service_pb2 as pb


class MqttAdminMethods(MessagingAdminMethods):
    """The methods of `Admin` for MQTT's bindings, sessions and retained messages."""

    async def bind_mqtt(
        self,
        topic_filter: str | None = None,
        *,
        to_topic: str | None = None,
        from_topic: str | None = None,
        vhost: str = "/",
    ) -> bool:
        """Store MQTT messages in a topic, or publish a topic's new records to MQTT subscribers.

        In both directions, a record's key is the MQTT topic with its slashes and dots exchanged.

        Args:
            topic_filter: An MQTT topic filter, such as "sensors/#". It needs `to_topic`.
            to_topic: The existing topic that stores the matching messages.
            from_topic: The existing topic whose records are published. It takes no filter.
            vhost: The virtual host.

        Returns:
            Whether the binding is new.
        """
        binding_arguments = _binding_arguments(topic_filter, to_topic, from_topic)
        if topic_filter:
            _check_topic_filter(topic_filter)
        return await self.declare_binding(**binding_arguments, vhost=vhost)

    async def unbind_mqtt(
        self,
        topic_filter: str | None = None,
        *,
        to_topic: str | None = None,
        from_topic: str | None = None,
        vhost: str = "/",
    ) -> bool:
        """Delete the binding that `bind_mqtt` made with the same arguments.

        Args:
            topic_filter: The MQTT topic filter.
            to_topic: The topic that stores the matching messages.
            from_topic: The topic whose records are published.
            vhost: The virtual host.

        Returns:
            Whether it existed.
        """
        return await self.delete_binding(
            **_binding_arguments(topic_filter, to_topic, from_topic), vhost=vhost
        )

    async def list_mqtt_bindings(self, *, vhost: str | None = None) -> list[MqttBinding]:
        """List the bindings between topics and the exchange `amq.topic`, if you may describe both.

        Args:
            vhost: Only this virtual host. By default, all are included.

        Returns:
            The bindings, sorted by virtual host.
        """
        mqtt_bindings = []
        for binding in await self.list_bindings(vhost=vhost, kind=TOPIC):
            owner_and_problems = binding.owner, binding.problems
            if (binding.source_kind, binding.source) == (EXCHANGE, TOPIC_EXCHANGE):
                topic_filter = filter_of_pattern(binding.key)
                mqtt_bindings.append(
                    MqttBinding(
                        binding.vhost, topic_filter, binding.destination, None, *owner_and_problems
                    )
                )
            elif (binding.destination_kind, binding.destination) == (EXCHANGE, TOPIC_EXCHANGE):
                mqtt_bindings.append(
                    MqttBinding(binding.vhost, None, None, binding.source, *owner_and_problems)
                )
        return mqtt_bindings

    async def describe_mqtt(self) -> MqttUsage:
        """Report how much the cluster keeps for MQTT clients.

        Returns:
            The totals and their limits.
        """
        response = await self._call_messaging_service(
            pb.DescribeMqttRequest(), pb.DescribeMqttResponse
        )
        usage, limits = (
            dict(sorted(amounts_by_name.items()))
            for amounts_by_name in (response.used, response.limits)
        )
        return dataclass_from_proto(MqttUsage, response, used=usage, limits=limits)

    async def list_mqtt_sessions(
        self,
        *,
        vhost: str | None = None,
        user: str | None = None,
        client_id: str | None = None,
        only_full: bool = False,
        limit: int | None = None,
    ) -> list[MqttSession]:
        """List the sessions of connected and offline MQTT clients.

        Args:
            vhost: Only this virtual host. By default, all are included.
            user: Only the sessions of this user.
            client_id: Only sessions with this client id.
            only_full: If True, only sessions that are nearly full or are dropping messages.
            limit: The most sessions to return. By default, there is no limit.

        Returns:
            The sessions, sorted by virtual host, user and client id, and then the shared subscriptions.
        """
        filters = checked_filters(vhost=vhost, user=user, client_id=client_id)
        request = pb.ListMqttSessionsRequest(only_full=only_full, **filters)
        return [
            dataclass_from_proto(
                MqttSession,
                session,
                subscriptions={
                    subscription.topic_filter: subscription.qos
                    for subscription in session.subscriptions
                },
                **_unset_fields_as_none(session, "expiry_ms", "expires_at_ms"),
            )
            for session in await self._fetch_entries_up_to(
                limit, request, pb.ListMqttSessionsResponse, "sessions"
            )
        ]

    async def delete_mqtt_session(self, client_id: str, *, user: str, vhost: str = "/") -> bool:
        """Delete a session with its messages, close its connection, and publish its will.

        Args:
            client_id: The client id.
            user: The session's user, or "" if its client did not log in.
            vhost: The virtual host.

        Returns:
            Whether it existed.
        """
        check_text(client_id=client_id, user=user, vhost=vhost)
        request = pb.DeleteMqttSessionRequest(vhost=vhost, user=user, client_id=client_id)
        response = await self._call_messaging_service(
            request, pb.DeleteMqttSessionResponse, idempotent=False
        )
        return response.deleted

    async def list_retained_messages(
        self,
        topic_filter: str = "#",
        *,
        vhost: str | None = None,
        payload_bytes: int = 1_024,
        limit: int | None = None,
    ) -> list[RetainedMessage]:
        """List the retained messages of the MQTT topics that you may read.

        Args:
            topic_filter: A topic or a filter. Here, wildcards also match topics that begin with $.
            vhost: Only this virtual host. By default, all are included.
            payload_bytes: How many bytes of each payload to return, up to 1,048,576.
            limit: The most messages to return. By default, there is no limit.

        Returns:
            The messages, sorted by virtual host and routing key.
        """
        filters = checked_filters(vhost=vhost, topic_filter=topic_filter)
        request = pb.ListRetainedMessagesRequest(
            payload_bytes=checked_uint32("payload_bytes", payload_bytes), **filters
        )
        messages = await self._fetch_entries_up_to(
            limit, request, pb.ListRetainedMessagesResponse, "messages"
        )
        return [
            dataclass_from_proto(
                RetainedMessage,
                message,
                payload=message.payload,
                **_unset_fields_as_none(message, "expires_at_ms"),
            )
            for message in messages
        ]

    async def delete_retained_messages(
        self, topic_filter: str, *, vhost: str = "/", validate_only: bool = False
    ) -> int:
        """Delete retained messages, without notifying subscribers.

        Args:
            topic_filter: A topic or a filter. You need WRITE on every topic that it can match.
            vhost: The virtual host.
            validate_only: If True, only count the messages.

        Returns:
            The number of messages.
        """
        check_text(topic_filter=topic_filter, vhost=vhost)
        request = pb.DeleteRetainedMessagesRequest(
            vhost=vhost, topic_filter=topic_filter, validate_only=validate_only
        )
        response_class = pb.DeleteRetainedMessagesResponse
        return (
            await self._call_messaging_service(request, response_class, idempotent=validate_only)
        ).messages

    async def _fetch_entries_up_to(
        self, limit: int | None, request: Any, response_class: Any, field: str
    ) -> list[Any]:
        """Fetch pages of a listing until there are `limit` entries, and return those entries.

        `response_class` is the class of the responses, and `field` names their list of entries.
        """
        entries: list[Any] = []
        limit = None if limit is None else checked_uint32("limit", limit)
        while True:
            page = await self._call_messaging_service(request, response_class)
            entries += getattr(page, field)
            request.page_token = page.next_page_token
            if not request.page_token or (limit is not None and len(entries) >= limit):
                return entries[:limit]


def _unset_fields_as_none(message: Any, *fields: str) -> dict[str, None]:
    return {name: None for name in fields if not message.HasField(name)}


def _check_topic_filter(topic_filter: str) -> None:
    if (
        intended_filter := filter_of_pattern(to_amqp_wildcards(filter_of_pattern(topic_filter)))
    ) != topic_filter:
        foreign_syntax_name = "a NATS subject" if topic_filter.endswith(">") else "a binding key"
        raise ValueError(
            f"{topic_filter!r} is written as {foreign_syntax_name}; the MQTT filter is {intended_filter!r}"
        )
    try:
        pattern_of_filter(topic_filter)
    except StreamlogError as error:
        raise ValueError(error.message) from None


def _binding_arguments(
    topic_filter: str | None, to_topic: str | None, from_topic: str | None
) -> dict[str, Any]:
    """Translate the arguments of `bind_mqtt` or `unbind_mqtt` to those of `declare_binding`."""
    given_arguments = checked_filters(
        topic_filter=topic_filter, to_topic=to_topic, from_topic=from_topic
    )
    if given_arguments.keys() == {"from_topic"}:
        kinds = {"source_kind": TOPIC, "destination_kind": EXCHANGE}
        return {"source": from_topic, "destination": TOPIC_EXCHANGE, **kinds}
    if given_arguments.keys() != {"topic_filter", "to_topic"}:
        raise ValueError("give topic_filter and to_topic, or only from_topic")
    binding_key = filter_of_pattern(
        given_arguments["topic_filter"]
    )  # It is its own inverse, and takes any text.
    return {
        "source": TOPIC_EXCHANGE,
        "destination": to_topic,
        "destination_kind": TOPIC,
        "key": binding_key,
    }
