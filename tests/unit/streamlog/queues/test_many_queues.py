"""A queue does no work for the records and the topics that do not concern it."""

import sys
from collections import Counter
from types import SimpleNamespace
from typing import Any

import pytest

from streamlog.cluster.topic_changes import TopicChanges
from streamlog.queues.metadata_watch import MetadataWatch
from tests.support.simulated.queue_world import values

FILTERS = {
    "key": lambda n: {"key_pattern": f"orders.*.{n}"},
    "header": lambda n: {"all_of": [{"name": "to", "equals": b"%d" % n}]},
    "key prefix": lambda n: {"key_pattern": f"orders.*.{n}*"},
    "header prefix": lambda n: {"all_of": [{"name": "to", "prefix": b"%d" % n}]},
    "range": lambda n: {"any_of": [{"name": "to", "range": {"least": n, "most": n + 0.5}}]},
    "exclusions": lambda n: {
        "none_of": [{"name": "to", "range": each} for each in ({"most": n - 1}, {"least": n + 1})]
    },
}


def to(n):
    return {"key": b"orders.eu.%d" % n, "headers": [{"name": "to", "value": b"%d" % n}]}


def calls_in_queues(work):
    """Count the calls of the functions that run a queue, apart from cheap looks at the metadata."""
    counted = Counter()

    def count(frame, event, _):
        if event == "call":
            counted[frame.f_code.co_name] += 1

    sys.setprofile(count)
    try:
        work()
    finally:
        sys.setprofile(None)
    return counted


@pytest.mark.parametrize("kind", FILTERS)
def test_queues_that_do_not_match_cost_nothing(world, kind):
    def add_queues(numbers):
        for n in numbers:
            world.create(f"q{n}", [{"topic": "t", "filter": FILTERS[kind](n)}])
        world.run(1)
        world.send(to(0))  # A new queue reads by itself until it knows where the log ends.
        world.run(3)

    def work(topic):
        for _ in range(5):
            world.send(to(1))
        world.call("CreateTopic", world.admin, name=topic, partition_count=1)

    add_queues(range(3))
    few = calls_in_queues(lambda: work("one"))
    add_queues(range(3, 30))
    many = calls_in_queues(lambda: work("two"))
    assert many["passes_filter"] == few["passes_filter"]
    assert many["sync_with_metadata"] == many["sync_readers"] == many["forget_invalid_offsets"] == 0
    assert many["_run_round"] < 27  # That is less than one for each of the new queues.
    assert len(world.receive(queue="q1")) == 10
    assert world.ask("DescribeQueue", "q7").queue.status.totals.filtered == 12


def test_a_new_topic_makes_no_call_for_each_queue(world):
    def calls_for_a_topic(name):
        files = []
        sys.setprofile(lambda frame, *_: files.append(frame.f_code.co_filename))
        try:
            world.call("CreateTopic", world.admin, name=name, partition_count=1)
        finally:
            sys.setprofile(None)
        return sum("/streamlog/queues/" in each for each in files)

    counts = []
    for numbers in range(2), range(2, 30):
        for n in numbers:
            world.create(f"q{n}")
        world.run(0.5)
        counts.append(min(calls_for_a_topic(f"new-{n}-{numbers.stop}") for n in range(3)))
    assert counts[1] == counts[0]


def test_a_topic_that_came_and_went_between_two_notifications_concerns_a_queue_that_saw_it():
    topics, followed, changes = {}, [], TopicChanges()
    access: Any = SimpleNamespace(view=SimpleNamespace(topic=topics.get, topic_changes=changes))
    watch = MetadataWatch(access)
    watch.watch(lambda: None, ["t"])
    topics["t"] = "described"
    watch.watch(lambda: followed.append("t"), ["t"])
    del topics["t"]
    changes.mark_all_changed()
    watch.notify()
    watch.notify()
    assert followed == ["t"]


def test_filtered_queues_get_their_records_of_a_large_batch(world):
    for n in range(5):
        only = {"name": "to", "range": {"least": 300 * n, "most": 300 * n}}
        world.create(f"q{n}", [{"topic": "t", "filter": {"all_of": [only]}}])
    world.run(1)
    world.send(to(1))
    world.run(1)
    world.send(*map(to, range(1_300)))
    world.run(1)
    for n in range(5):
        status = world.ask("DescribeQueue", f"q{n}").queue.status
        assert (status.ready, status.totals.filtered) == (1, 1_300)
        assert world.receive(queue=f"q{n}")[0].record.key == to(300 * n)["key"]


@pytest.mark.parametrize("levels", [1, 3])
def test_a_sleeping_queue_misses_nothing(world, levels):
    world.create(bindings=[{"topic": "t", "filter": FILTERS["key"](1)}], priority_levels=levels)
    world.run(1)
    for n in (2, 1, 2, 2, 3):
        world.send({**to(n), "value": b"%d" % n})
    world.ask("AlterQueue", definition={"bindings": [{"topic": "t", "filter": FILTERS["key"](2)}]})
    for n in (1, 2, 3):
        world.send({**to(n), "value": b"%d" % n})
    world.run(40)  # It stores its progress even if nothing wakes it.
    (coordinator,) = world.parts(1).queues.coordinators.coordinators()
    assert set(*coordinator.state["q"].cursors.values()) == {8}
    assert (values(world.receive()), world.status().totals.filtered) == ([b"1", b"2"], 6)
