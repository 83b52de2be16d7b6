"""The work for one queue and its topic does not grow with the number of other queues and topics.

The tests count lines of Python that run, so they also see loops that call nothing.
"""

import gc
import sys
import weakref
from collections import Counter
from itertools import pairwise
from pathlib import Path

import streamlog
from streamlog.queues import coordinator
from streamlog.queues.intake import END_POLL_S

ROOT = f"{Path(streamlog.__file__).parents[1]}/"
FOLDERS = ("client", "cluster", "groups", "partitions", "protocols", "queues")
COUNTED = (f"{ROOT}consumer_groups/", *(f"{ROOT}streamlog/{each}/" for each in FOLDERS))
MORE = 40


def lines_of(work):
    """Return how often each line runs."""
    counted, tracer = Counter(), sys.gettrace()

    def count(frame, event, _):
        if not (file := frame.f_code.co_filename).startswith(COUNTED):
            return None
        counted[f"{file.removeprefix(ROOT)}:{frame.f_lineno}"] += event == "line"
        return count

    sys.settrace(count)
    try:
        work()
    finally:
        sys.settrace(tracer)
    return counted


def add_queues(world, numbers):
    for name in map("q{}".format, numbers):
        world.topic(name)
        world.create(name, [{"topic": name}])
    world.run(3 * END_POLL_S)  # The new queues store their cursors and come to rest.


def test_no_line_runs_for_each_other_queue_during_the_life_of_a_queue(make_world):
    world = make_world(
        scrub_interval_ms=0,
        retention_check_ms=600_000,
        snapshot_records=50_000,
        snapshot_bytes=8 << 20,
    )
    world.scheduler.after_turn = None  # The checks of invariants visit all queues.

    def live():
        world.call("CreateTopic", world.admin, name="own", partition_count=1)
        world.create("own", [{"topic": "own"}])
        world.send(b"message")
        assert world.settle("ACK", world.receive(wait_ms=1_000)) == "OK"
        world.ask("DeleteQueue", "own")
        world.call("DeleteTopic", world.admin, name="own")
        world.run(0.5)

    def least_lines():
        """Periodic work, such as a survey, falls into at most one of the two lives."""
        return lines_of(live) & lines_of(live)

    world.create()
    world.call("FindCoordinator", world.admin, group="g")
    few = least_lines()
    add_queues(world, range(MORE))
    assert {line: n for line, n in (least_lines() - few).items() if n >= MORE} == {}


def test_an_idle_queue_has_no_timer_until_it_falls_behind(make_world):
    world = make_world(groups_survey_ms=600_000)
    world.create(max_open=1)
    world.run(2 * END_POLL_S)
    assert [
        line for line in lines_of(lambda: world.run(3 * END_POLL_S)) if "/queues/" in line
    ] == []
    for _ in range(4):
        world.send(b"message")
    world.run(2 * END_POLL_S)
    assert world.ask("DescribeQueue", from_memory=True).queue.status.backlog == 4


def test_a_deleted_queue_is_freed_without_the_garbage_collector(world):
    world.create()
    world.send(b"message")
    assert world.settle("REJECT", world.receive(wait_ms=1_000)) == "OK"
    dispatcher = weakref.ref(world.parts(1).queues.coordinators.running_queues()[0]._dispatcher)
    gc.disable()
    try:
        world.ask("DeleteQueue")
        world.run(1)
        assert dispatcher() is None
    finally:
        gc.enable()


def test_a_new_coordinator_starts_its_queues_in_turns_even_above_its_limit(world, monkeypatch):
    def all_run():
        counts.append(
            len(parts.queues.coordinators.running_queues()) if (parts := life.node.parts) else 0
        )
        return counts[-1] == 8

    for number in range(8):
        world.create(f"q{number}")
    monkeypatch.setattr(coordinator, "STARTS_AT_ONCE", 2)
    monkeypatch.setattr("streamlog.queues.core.state.QUEUES_MAX", 4)
    world.cluster.kill(world.node(1), power_cut=False)
    world.cluster.start(world.node(1))
    life, counts = world.node(1).life, []
    world.wait(all_run)
    assert max(later - earlier for earlier, later in pairwise(counts)) == 2
