from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.simulated.client_world import ClientWorld
from tests.support.simulated.sharing import new_world


@pytest.fixture
def world(request: pytest.FixtureRequest) -> Iterator[ClientWorld]:
    """The module's shared node, or a new cluster with as many nodes as the test's parameter says."""
    if not hasattr(request, "param"):
        yield request.getfixturevalue("shared_world")
        return
    with new_world(ClientWorld, nodes=request.param) as own_world:
        yield own_world
