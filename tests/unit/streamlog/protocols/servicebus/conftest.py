import pytest

from tests.support.simulated.servicebus_world import ServiceBusWorld


@pytest.fixture(scope="module")
def world_class():
    return ServiceBusWorld
