import pytest

from jepsen_like.sim.ports.scheduler import silence
from tests.support.simulated.queue_world import QueueWorld


@pytest.fixture
def make_world():
    worlds = []

    def make(**options):
        worlds.append(QueueWorld(**options))
        return worlds[-1]

    with silence():
        yield make
        for world in worlds:
            world.dispose()


@pytest.fixture
def world(make_world):
    return make_world()
