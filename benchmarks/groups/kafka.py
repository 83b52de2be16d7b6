"""This module runs Kafka's consumer groups, with the new protocol or the classic one.

In the new protocol, the heartbeat interval is a setting of the consumer group, and is at least 1 ms.
Brokers forbid less than 5 s unless their own minimum is lowered, as it is here. The variants that
measure changes all use the classic protocol's lowest session timeout.
"""

from __future__ import annotations

import time
from collections.abc import Iterable
from dataclasses import dataclass

from confluent_kafka import KafkaException, Producer
from confluent_kafka.admin import AdminClient
from confluent_kafka.admin._config import AlterConfigOpType, ConfigEntry, ConfigResource
from confluent_kafka.admin._resource import ResourceType

SESSION_MS = 6_000
HEARTBEAT_MS_MIN = 1
BROKER_SETTINGS = {
    "group.consumer.min.heartbeat.interval.ms": HEARTBEAT_MS_MIN,
    "group.consumer.min.session.timeout.ms": SESSION_MS,
}


@dataclass(frozen=True, slots=True)
class Variant:
    """A variant is a group protocol with its settings."""

    name: str
    protocol: str
    settings: dict[str, str]
    """These are settings of the consumer group."""
    auto_commit: bool = True


COMMITTING = Variant("committing", "consumer", {}, auto_commit=False)
"""An automatic commit could overwrite the last timed one before it is read back."""
NEW = Variant("new", "consumer", {"consumer.session.timeout.ms": str(SESSION_MS)})
NEW_FASTEST = Variant(
    f"new-{HEARTBEAT_MS_MIN}ms",
    "consumer",
    {
        "consumer.session.timeout.ms": str(SESSION_MS),
        "consumer.heartbeat.interval.ms": str(HEARTBEAT_MS_MIN),
    },
)
CLASSIC = Variant("classic", "classic", {})


class KafkaGroups:
    """This class implements GroupSystem for one variant."""

    module = "group_member_kafka"

    def __init__(self, bootstrap: str, variant: Variant) -> None:
        self._bootstrap, self._variant = bootstrap, variant
        self._producer = Producer(
            {"bootstrap.servers": bootstrap, "linger.ms": 0, "acks": "all", "log_level": 0}
        )

    def prepare(self, group: str) -> None:
        """Give a consumer group the variant's settings."""
        if not self._variant.settings:
            return
        admin = AdminClient({"bootstrap.servers": self._bootstrap, "log_level": 0})
        entries = [
            ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
            for name, value in self._variant.settings.items()
        ]
        resource = ConfigResource(ResourceType.GROUP, group, incremental_configs=entries)
        for answer in admin.incremental_alter_configs([resource]).values():
            answer.result(30)

    def arguments(self, group: str, topic: str, names: str, count: int) -> list[object]:
        """Return the arguments of a process with `count` members."""
        settings = self._variant.protocol, SESSION_MS, self._variant.auto_commit
        return [self._bootstrap, group, topic, names, count, *settings]

    def produce(self, topic: str, partitions: Iterable[int]) -> None:
        """Send one record to each partition."""
        for partition in partitions:
            value = b"%.6f" % time.monotonic()
            self._producer.produce(topic, value, partition=partition, on_delivery=_check)
        self._producer.poll(0)

    def close(self) -> None:
        """Send the records that are left."""
        self._producer.flush(10)


def _check(error: object, _: object) -> None:
    if error is not None:
        raise KafkaException(error)
