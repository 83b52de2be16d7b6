"""A node that founded its cluster alone and lost its disk is called before it founds another one."""

from dataclasses import replace
from itertools import pairwise

from jepsen_like.sim.ports.network import SimChannel, SimNetwork
from jepsen_like.sim.ports.scheduler import silence
from streamlog.cluster.discovery import CLAIM_WAIT_MS
from tests.support.simulated.node_world import NodeWorld


class GrownCluster(NodeWorld):
    def configured(self, number, config):
        return replace(config, controllers=config.controllers[:1], bootstrap=number == 1)


def test_a_member_calls_a_dead_founder_twice_within_any_wait_for_claims(monkeypatch):
    times_s, stream = [], SimChannel.stream

    def noted(channel, method, **options):
        if method.endswith("/Control"):
            times_s.append(world.scheduler.now)
        return stream(channel, method, **options)

    with silence():
        world = GrownCluster(nodes=2)
        world.cluster.kill(world.node(1), power_cut=False)
        SimNetwork(world.fabric, "node1", world.loop)  # Its machine now refuses connections.
        monkeypatch.setattr(SimChannel, "stream", noted)
        world.run(10)
        times_s.append(world.scheduler.now)
        world.dispose()
    assert max(later - earlier for earlier, later in pairwise(times_s)) < CLAIM_WAIT_MS / 2_000
