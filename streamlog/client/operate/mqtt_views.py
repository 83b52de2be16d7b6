"""The values that `Admin` returns about MQTT."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class MqttBinding:
    """A binding between MQTT and a topic. It has either `to_topic` or `from_topic`.

    Attributes:
        vhost: The name of its virtual host.
        topic_filter: The filter that selects the MQTT messages for `to_topic`, or None.
        to_topic: The topic that stores those messages, or None.
        from_topic: The topic whose records go to MQTT subscribers, or None.
        owner: The user who declared it, or "" without a login.
        problems: An explanation of each problem, by the kinds that `MessagingQueue` lists.
    """

    vhost: str
    topic_filter: str | None
    to_topic: str | None
    from_topic: str | None
    owner: str
    problems: Mapping[str, str]
