import pytest

from tests.support.simulated.amqp1_world import Amqp1World


@pytest.fixture(scope="module")
def world_class():
    return Amqp1World
