"""Settlements are interrupted at random moments. The seed is in the name of each test."""

import random

import pytest

from streamlog.model.messaging.deaths import rejection_headers
from tests.support.simulated.locking_client import DEAD, LockingClient
from tests.support.simulated.messaging_world import bodies, numbered


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", range(40))
def test_a_confirmed_outcome_is_final_and_no_message_is_lost(three, seed):
    rng, sent = random.Random(seed), numbered(0, 40)
    LockingClient(three).entity(lock_duration=20_000).publish(*sent)
    host = three.host_of("q")
    client, results = LockingClient(three, host % 3 + 1), {}
    victim, moment = three.node(rng.choice([host, host, host % 3 + 1])), rng.randrange(40)
    for index, each in enumerate(client.receive(40)):
        outcome = rng.choice(["acknowledged", "rejected", "requeued"])
        headers = {"why": "bad"} if outcome == "rejected" else None
        results[each.body] = outcome, client.begin(each, outcome, headers)
        three.run(rng.random() / 200)
        if index == moment and victim.node_id == host and rng.random() < 0.6:
            three.kill(host)
        elif index == moment:
            three.cluster.pause(victim)
            three.run(rng.uniform(1, 15))
            three.cluster.resume(victim)
    three.run(25)
    left, letters = client.drain(), list(iter(lambda: client.get(DEAD), None))
    assert all(rejection_headers(each.envelope) == {"why": "bad"} for each in letters)
    for body in sent:
        outcome, result = results[body]
        found = body in left, body in bodies(letters)
        assert any(found) or outcome == "acknowledged"
        assert not result.result() or found == (outcome == "requeued", outcome == "rejected")
