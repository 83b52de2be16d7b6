"""The consecutive writes between MULTI and EXEC count together, or not at all."""

import pytest

from tests.support.simulated.redis_world import command
from tests.unit.streamlog.messaging.test_bundle import hold_commits

pytestmark = pytest.mark.usefixtures("shared_cluster")


def execute(client, *lines):
    return client.pipeline("MULTI", *lines, "EXEC")[-1]


def pending_entry(client):
    entry = client.ask("XADD in * job 1")
    client.ask("XGROUP CREATE in g 0")
    client.ask("XREADGROUP GROUP g w STREAMS in >")
    return entry


def test_each_write_gets_the_reply_that_it_would_get_alone(world):
    entry = pending_entry(client := world.redis())
    client.ask("RPUSH l 0")
    replies = execute(
        client,
        *("XADD out * a 1", "RPUSH l 1 2", f"XACK in g {entry} 9-9", "XADD out 5-5 a 1"),
        *("PUBLISH c m", f"XACK in g {entry}", "XADD out MAXLEN 1 * a 2", "RPUSH l 3"),
        *(f"XACK in nobody {entry}", f"XACK nothing g {entry}", "XLEN out"),
    )
    assert replies[3].startswith("-ERR the explicit ID")
    assert [replies[n] for n in (1, 2, 4, 5, 7, 8, 9, 10)] == [3, 1, 0, 0, 4, 0, 0, 1]
    assert replies[0] < replies[6]
    assert client.ask("XRANGE out - +") == [[replies[6], ["a", "2"]]]
    assert (client.ask("LRANGE l 0 -1"), client.ask("XPENDING in g")[0]) == (list("0123"), 0)


@pytest.mark.usefixtures("own_cluster")
def test_writes_to_one_key_need_no_transaction(world):
    client = world.redis()
    added = execute(client, "XADD s * a 1", "XADD s * a 2")
    assert [each[0] for each in client.ask("XRANGE s - +")] == added
    assert execute(client, "RPUSH l a b", "RPUSH l c") == [2, 3]
    assert world.parts(1).transactions.topic.known_topic is None


def test_a_write_sees_the_type_and_the_end_of_the_writes_before_it(world):
    replies = execute(world.redis(), "RPUSH k a", "XADD k * a 1", "LPUSH k b", "RPUSH k c")
    assert (replies[0], replies[3]) == (1, 2)
    assert replies[1].startswith("-WRONGTYPE")
    assert "first in, first out" in replies[2]


def test_a_refusal_undoes_the_other_writes(world):
    world.connect().queue("full", max_length=0, overflow="reject-publish")
    entry = pending_entry(client := world.redis())
    replies = execute(client, "XADD out * a 1", f"XACK in g {entry}", "PUBLISH c m", "RPUSH full a")
    assert all("x-max-length" in each for each in replies)
    assert (client.ask("XLEN out"), client.ask("XPENDING in g")[0]) == (0, 1)


def test_a_result_that_is_too_large_keeps_its_job_pending(world):
    entry = pending_entry(client := world.redis())
    replies = execute(client, f"XADD out * a {'x' * 1_200_000}", f"XACK in g {entry}")
    assert all("max.batch.bytes" in each for each in replies)
    assert client.ask("XPENDING in g")[0] == 1


@pytest.mark.long
@pytest.mark.parametrize("world", [3], indirect=True)
def test_a_node_that_dies_during_exec_leaves_all_of_it_or_nothing(world):
    other, seen = world.redis(node=2), set()
    pending_entry(other)
    for step in range(20):
        client = world.redis()
        execute(client, "XADD out * warm up", "RPUSH l warm")
        entry = other.ask("XADD in * job 1")
        other.ask("XREADGROUP GROUP g w STREAMS in >")
        lines = "MULTI", "XADD out * a 1", "RPUSH l a", f"XACK in g {entry}", "EXEC"
        before = other.ask("XLEN out"), other.ask("LLEN l"), other.ask("XPENDING in g")[0]
        client.write(*map(command, lines))
        world.run(0.005 * step)
        was_done = len(client.replies) == len(lines)
        world.kill(1)
        world.run(20)
        after = other.ask("XLEN out"), other.ask("LLEN l"), other.ask("XPENDING in g")[0]
        seen.add(change := tuple(new - old for old, new in zip(before, after, strict=True)))
        if was_done:
            assert change == (1, 1, -1)
            break
        world.cluster.start(world.node(1))
        world.run(3)
    assert seen == {(0, 0, 0), (1, 1, -1)}


@pytest.mark.parametrize("in_multi", [True, False])
@pytest.mark.usefixtures("own_cluster")
def test_only_one_of_two_clients_is_told_that_it_has_acknowledged_an_entry(
    world, monkeypatch, in_multi
):
    first, second = world.redis(), world.redis()
    lines = "RPUSH l a", f"XACK in g {pending_entry(first)}"
    first.ask("RPUSH l 0")
    held = hold_commits(monkeypatch)
    first.write(*map(command, ("MULTI", *lines, "EXEC")))
    world.wait(lambda: len(held) == 2)
    second.write(*map(command, ("MULTI", *lines, "EXEC") if in_multi else lines[1:]))
    world.run(0.5)
    held.clear()
    world.run(1)
    assert first.replies[-1][1] == 1
    assert (second.replies[-1][1] if in_multi else second.replies[-1]) == 0
