"""Tests the login, the pipeline and the batches of a Redis connection."""

from tests.support.simulated.redis_world import CLOSED


def test_a_batch_runs_at_exec_and_keeps_its_errors_in_place(world):
    client = world.redis()
    assert client.pipeline("MULTI", "PING", "MULTI", "SELECT x", "ECHO a", "EXEC", "EXEC") == [
        *("OK", "QUEUED", "-ERR MULTI calls can not be nested", "QUEUED", "QUEUED"),
        ["PONG", "-ERR value is not an integer or out of range", "a"],
        "-ERR EXEC without MULTI",
    ]
    client.leave()
    assert client.next() == CLOSED
