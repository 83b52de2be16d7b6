import pytest

from jepsen_like.sim.ports.scheduler import silence
from tests.support.simulated.closed_world import ClosedWorld


@pytest.fixture
def make_world():
    worlds = []

    def make(**options):
        worlds.append(ClosedWorld(**options))
        return worlds[-1]

    with silence():
        yield make
        for world in worlds:
            world.dispose()


@pytest.fixture
def world(make_world):
    return make_world()
