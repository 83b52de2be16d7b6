from collections.abc import Iterator

import pytest

from tests.support.simulated.client_world import SharedClientWorld
from tests.support.simulated.sharing import new_world


@pytest.fixture(scope="module")
def module_world() -> Iterator[SharedClientWorld]:
    with new_world(SharedClientWorld) as world:
        yield world


@pytest.fixture
def shared_world(module_world: SharedClientWorld) -> Iterator[SharedClientWorld]:
    """The module's node, which is restored after the test."""
    yield module_world
    module_world.restore()


@pytest.fixture
def node_count() -> int:
    """The size of a simulated cluster with consumer groups, unless the test has `ON_ONE_NODE`."""
    return 3
