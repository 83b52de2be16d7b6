import pytest

from jepsen_like.sim.ports.scheduler import silence
from tests.support.simulated.client_world import ClientWorld


@pytest.fixture
def world(request):
    """One node, or what the test's indirect parameter asks for."""
    with silence():
        made = ClientWorld(**getattr(request, "param", {}))
        yield made
        made.dispose()
