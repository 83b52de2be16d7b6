"""librdkafka ignores `throttle_time_ms` and sends all that it has. A quota must not harm it."""

import time
from uuid import uuid4

import pytest
from confluent_kafka import Producer

from streamlog.client import Quota
from streamlog.client.sync import Client

RATE, PATIENCE_S = 200_000, 240


@pytest.mark.parametrize(
    ("settings", "count"),
    [({}, 8_000), ({"enable.idempotence": True}, 8_000), ({"acks": 0}, 3_000)],
    ids=["defaults", "idempotent", "acks=0"],
)
def test_a_backlog_is_stored_once_and_in_order(secured, settings, count):
    """The producer with acks=0 has closed its connection long before its turn."""
    topic, values = uuid4().hex, [b"%01000d" % number for number in range(count)]
    login = {
        "bootstrap.servers": secured.kafka_bootstrap,
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": str(secured.ca_file),
        "sasl.mechanism": "PLAIN",
        "sasl.username": "admin",
        "sasl.password": secured.password_file.read_text().strip(),
    }
    errors, pauses = [], []
    with Client(secured.bootstrap, security=secured.security) as native:
        native.admin().create_topic(topic, partitions=1)
        native.admin().alter_access(put=[Quota("admin", produce_bytes_per_second=RATE)])
        callbacks = {"error_cb": errors.append, "throttle_cb": pauses.append}
        producer, began_s = Producer(login | settings | callbacks), time.monotonic()
        for value in values:
            producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(PATIENCE_S) == 0
        took_s = time.monotonic() - began_s
        producer.close()
        stored = []
        while len(stored) < count and time.monotonic() < began_s + PATIENCE_S:
            stored = [each.value for each in native.read(topic)]
        native.admin().alter_access(remove=[Quota("admin")])
    assert errors == [None] * count
    assert [*map(int, stored)] == [*range(count)]
    if "acks" not in settings:
        assert pauses
        assert took_s > count * 1_000 / RATE - 12
