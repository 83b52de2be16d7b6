import pytest

from tests.support.simulated.stomp_world import StompWorld


@pytest.fixture(scope="module")
def world_class():
    return StompWorld
