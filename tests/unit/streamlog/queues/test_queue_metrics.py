"""What is told of queues that nobody describes."""

from streamlog.node.metrics.samples import MetricSamples
from streamlog.node.metrics.sources import _sample_queues


def scrape(world):
    _sample_queues(samples := MetricSamples(), world.parts(1))
    return {
        " ".join((name.removeprefix("streamlog_queue_"), *labels)): value
        for name, series in samples.values.items()
        for labels, value in series.items()
        if value
    }


def test_a_full_queue_goes_on_counting_what_is_unread(world):
    world.create(max_open=1)
    for _ in range(4):
        world.send(b"a", b"b")
        world.run(3)
    (listed,) = world.call("ListQueues", world.admin).queues
    assert scrape(world)["unread_records q"] == listed.status.unread == 7


def test_the_fullest_queues_have_series(world, monkeypatch):
    monkeypatch.setattr("streamlog.node.metrics.sources.QUEUES_SHOWN_MAX", 1)
    world.create("a", max_open=1)
    world.create()
    world.send(*[b"a"] * 15)
    for count, how in enumerate(("ACK", "REJECT", "NACK", "EXTEND"), start=1):
        world.settle(how, world.receive(count), duration_ms=60_000)
    world.change(paused="true")
    world.run(5)
    found = scrape(world)
    assert 5 <= found.pop("oldest_age_seconds q") < 9
    assert found == {
        "streamlog_queues": 2,
        "acknowledged_total q": 1,
        "backlog_messages q": 12,
        "dead_letters_total q": 2,
        "messages q delayed": 3,
        "messages q leased": 4,
        "messages q ready": 5,
        "open_messages q": 12,
        "paused q": 1,
    }
