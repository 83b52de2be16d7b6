import pytest

from jepsen_like.sim.ports.scheduler import silence
from tests.support.simulated.amqp1_world import Amqp1World


@pytest.fixture
def world(request):
    with silence():
        world = Amqp1World(nodes=getattr(request, "param", 1))
        yield world
        world.dispose()
