import pytest

from jepsen_like.sim.ports.scheduler import silence
from tests.support.simulated.messaging_world import MessagingWorld


def _world(nodes):
    with silence():
        world = MessagingWorld(nodes=nodes)
        yield world
        world.dispose()


@pytest.fixture
def world():
    yield from _world(1)


@pytest.fixture
def three():
    yield from _world(3)


@pytest.fixture
def client(world):
    yield (client := world.connect())
    vars(
        client
    ).clear()  # pytest keeps the object, but the nodes must be collected within `silence`.
