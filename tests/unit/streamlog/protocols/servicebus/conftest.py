import pytest

from jepsen_like.sim.ports.scheduler import silence
from tests.support.simulated.servicebus_world import ServiceBusWorld


@pytest.fixture
def world(request):
    with silence():
        world = ServiceBusWorld(**getattr(request, "param", {}))
        yield world
        world.dispose()
