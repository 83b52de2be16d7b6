import pytest

from jepsen_like.sim.ports.scheduler import silence
from tests.support.simulated.stomp_world import StompWorld


@pytest.fixture
def world(request):
    with silence():
        world = StompWorld(nodes=getattr(request, "param", 1))
        yield world
        world.dispose()
