from __future__ import annotations

from collections.abc import Iterator

import pytest

from jepsen_like.sim.ports.scheduler import silence
from tests.support.simulated.client_world import ClientWorld


@pytest.fixture
def world(request: pytest.FixtureRequest) -> Iterator[ClientWorld]:
    """The module's shared node, or a new cluster with as many nodes as the test's parameter says."""
    if not hasattr(request, "param"):
        yield request.getfixturevalue("shared_world")
        return
    with silence():
        made = ClientWorld(request.param)
        yield made
        made.dispose()
