from __future__ import annotations

from collections.abc import Iterator

import pytest

from jepsen_like.sim.ports.scheduler import silence
from tests.support.simulated.client_world import ClientWorld


@pytest.fixture
def world(request: pytest.FixtureRequest) -> Iterator[ClientWorld]:
    """One node, or as many as the test's parameter says."""
    with silence():
        made = ClientWorld(getattr(request, "param", 1))
        yield made
        made.dispose()
