import pytest

from tests.support.simulated.messaging_world import MessagingWorld
from tests.support.simulated.sharing import (  # noqa: F401  # pytest finds the fixtures and the hook.
    is_shared,
    new_world,
    own_cluster,
    pytest_collection_modifyitems,
    shared_cluster,
)

RARE_HEARTBEATS = {"heartbeat_interval_ms": 250, "election_timeout_ms": 800}
"""The timing of the quick tests, in which heartbeats are the largest cost of waiting."""


@pytest.fixture(scope="module")
def node_settings():
    """Return the settings of `world` and `three`. A module may override this fixture."""
    return {}


@pytest.fixture(scope="module")
def shared_world(node_settings):
    with new_world(MessagingWorld, **node_settings) as world:
        yield world


@pytest.fixture(scope="module")
def shared_three(node_settings):
    with new_world(MessagingWorld, nodes=3, **RARE_HEARTBEATS | node_settings) as world:
        yield world


@pytest.fixture
def world(request, node_settings):
    if is_shared(request):
        yield (world := request.getfixturevalue("shared_world"))
        world.reset()
    else:
        with new_world(MessagingWorld, **node_settings) as world:
            yield world


@pytest.fixture
def three(request, node_settings):
    if is_shared(request):
        yield (world := request.getfixturevalue("shared_three"))
        world.reset()
    else:
        is_quick = not any(map(request.node.get_closest_marker, ("long", "exhaustive")))
        timing = RARE_HEARTBEATS if is_quick else {}
        with new_world(MessagingWorld, nodes=3, **timing | node_settings) as world:
            yield world


@pytest.fixture
def client(request, world):
    yield (client := world.connect())
    if is_shared(request):
        client.close_and_wait()
    # pytest keeps the object, but the nodes must be collected within `silence`.
    vars(client).clear()
