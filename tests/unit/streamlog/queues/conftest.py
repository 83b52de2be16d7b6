import pytest

from jepsen_like.sim.ports.scheduler import silence
from tests.support.simulated.queue_world import QueueWorld
from tests.support.simulated.sharing import (  # noqa: F401  # pytest finds the fixtures and the hook.
    is_shared,
    new_world,
    own_cluster,
    pytest_collection_modifyitems,
    shared_cluster,
)


@pytest.fixture
def make_world():
    worlds = []

    def make(**options):
        worlds.append(QueueWorld(**options))
        return worlds[-1]

    with silence():
        yield make
        for world in worlds:
            world.dispose()


@pytest.fixture(scope="module")
def shared_world():
    with new_world(QueueWorld) as world:
        yield world


@pytest.fixture
def world(request):
    if is_shared(request):
        yield (world := request.getfixturevalue("shared_world"))
        world.reset()
    else:
        yield request.getfixturevalue("make_world")()
