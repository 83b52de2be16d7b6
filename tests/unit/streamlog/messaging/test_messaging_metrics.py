"""The metrics of the messaging core, and those that stored queues share with native ones."""

import pytest

from streamlog.node.metrics.messaging import sample_messaging
from streamlog.node.metrics.samples import MetricSamples
from streamlog.node.metrics.sources import _sample_disk_usage, _sample_queues, _sample_topics
from streamlog.node.metrics.survey import DiskUsage, ReplicaSurvey
from tests.support.simulated.messaging_world import numbered


def scrape(world, node=1):
    world.on(node, sample_messaging, samples := MetricSamples(), world.parts(node).messaging)
    _sample_queues(samples, world.parts(node))
    return {
        " ".join((name.removeprefix("streamlog_").removeprefix("messaging_"), *labels)): value
        for name, series in samples.values.items()
        for labels, value in series.items()
    }


def test_connections_and_messages_are_counted(world):
    assert "catalog_current" not in scrape(world)
    client = world.connect()
    client.queue(transient=True, max_length=3)
    client.publish(*numbered(0, 4))
    client.send(b"lost", key="nowhere")
    client.consume()
    first, second, _ = client.take()
    client.settle([first])
    client.settle([second], "rejected")
    world.run(1)
    found = {key.removeprefix("messages_total "): n for key, n in scrape(world).items() if n}
    assert 0 < found.pop("transient_bytes") < found.pop("transient_limit_bytes")
    ones = "connections channels consumers catalog_current unroutable acknowledged rejected maxlen"
    assert found == dict.fromkeys(ones.split(), 1) | {
        "catalog_entries": 2,
        "protocol_connections test": 1,
        "published": 5,
        "delivered": 3,
    }


def test_stored_queues_give_the_queue_alerts_no_false_cause(world, client):
    client.queue()
    client.queue("wait", message_ttl=600_000, dead_letter_exchange="")
    client.publish(*numbered(0, 5))
    client.get(auto_ack=True)
    client.settle([client.get()])
    client.purge_queue("q")
    world.run(12)
    found = scrape(world)
    assert {key: n for key, n in found.items() if n and "mq." in key} == {
        "queue_acknowledged_total mq.default.q": 2,
        "queue_delays mq.default.wait": 1,
    }


def test_the_topics_of_stored_queues_share_their_series(world, client):
    parts, samples, survey = world.parts(1), MetricSamples(), ReplicaSurvey()
    for name in "ab":
        client.queue(name)
        client.publish(b"m", key=name)
        survey.use_by_topic[parts.cluster.view.topic(f"mq.default.{name}").topic_id] = DiskUsage(
            size_bytes=5
        )
    _sample_topics(samples, parts.data.counters, parts.cluster.view)
    _sample_disk_usage(samples, parts.cluster.view, survey)
    assert "mq." not in str(samples.values)
    assert samples.values["streamlog_topic_disk_bytes"][("(stored queues)",)] == 10


def test_a_queue_that_cannot_forward_has_a_problem(world, client):
    client.queue("full", max_length=1, overflow="reject-publish")
    client.queue(message_ttl=1, dead_letter_exchange="", dead_letter_routing_key="full")
    client.publish(b"a", b"b")
    world.wait(lambda: world.parts(1).messaging.core.destinations.counters["refused"])
    world.run(1)
    assert scrape(world)["queues_with_problems"] == 1
    client.drain("full")
    world.run(5)
    assert scrape(world)["queues_with_problems"] == 0


@pytest.mark.long
def test_a_node_without_a_majority_blocks_its_connections(three):
    three.connect().queue()
    three.connect(last := three.host_of("q"))
    for node in {1, 2, 3} - {last}:
        three.kill(node)
    three.run(8)
    found = scrape(three, last)
    assert found["blocked_connections"] == found["connections"] > 0
    assert found["catalog_current"] == found["queues_with_problems"] == 0
