"""The methods of `Admin` for MQTT."""

from __future__ import annotations

from typing import Any

from streamlog.client.operate.messaging import MessagingOperations, given_filters
from streamlog.client.operate.mqtt_views import MqttBinding
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import EXCHANGE, TOPIC
from streamlog.model.messaging.mqtt_topics import filter_of_pattern, pattern_of_filter
from streamlog.model.messaging.names import TOPIC_EXCHANGE


class MqttOperations(MessagingOperations):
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
        return await self.declare_binding(**_ends(topic_filter, to_topic, from_topic), vhost=vhost)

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
        return await self.delete_binding(**_ends(topic_filter, to_topic, from_topic), vhost=vhost)

    async def list_mqtt_bindings(self, *, vhost: str | None = None) -> list[MqttBinding]:
        """List the bindings between topics and the exchange `amq.topic`, if you may describe both.

        Args:
            vhost: Only this virtual host. By default, all are included.

        Returns:
            The bindings, sorted by virtual host.
        """
        found = []
        for each in await self.list_bindings(vhost=vhost, kind=TOPIC):
            state = each.owner, each.problems
            if (each.source_kind, each.source) == (EXCHANGE, TOPIC_EXCHANGE):
                topic_filter = filter_of_pattern(each.key)
                found.append(MqttBinding(each.vhost, topic_filter, each.destination, None, *state))
            elif (each.destination_kind, each.destination) == (EXCHANGE, TOPIC_EXCHANGE):
                found.append(MqttBinding(each.vhost, None, None, each.source, *state))
        return found


def _ends(topic_filter: str | None, to_topic: str | None, from_topic: str | None) -> dict[str, Any]:
    """Return the arguments of `declare_binding` for either direction."""
    given = given_filters(topic_filter=topic_filter, to_topic=to_topic, from_topic=from_topic)
    if given.keys() == {"from_topic"}:
        kinds = {"source_kind": TOPIC, "destination_kind": EXCHANGE}
        return {"source": from_topic, "destination": TOPIC_EXCHANGE, **kinds}
    if given.keys() != {"topic_filter", "to_topic"}:
        raise ValueError("give topic_filter and to_topic, or only from_topic")
    try:
        key = pattern_of_filter(given["topic_filter"])
    except StreamlogError as error:
        raise ValueError(error.message) from None
    return {
        "source": TOPIC_EXCHANGE,
        "destination": to_topic,
        "destination_kind": TOPIC,
        "key": key,
    }
