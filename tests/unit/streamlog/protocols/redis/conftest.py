import pytest

from jepsen_like.sim.ports.scheduler import silence
from tests.support.simulated.redis_world import RedisWorld


@pytest.fixture
def world(request):
    with silence():
        world = RedisWorld(nodes=getattr(request, "param", 1))
        yield world
        world.dispose()
