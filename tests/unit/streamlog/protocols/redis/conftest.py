import pytest

from tests.support.simulated.redis_world import RedisWorld


@pytest.fixture(scope="module")
def world_class():
    return RedisWorld
