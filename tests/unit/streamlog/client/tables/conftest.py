import pytest

from jepsen_like.sim.ports.scheduler import silence
from tests.support.simulated.table_world import TableWorld


@pytest.fixture
def world(request):
    """One node, or as many as the test's parameter says."""
    with silence():
        made = TableWorld(getattr(request, "param", 1))
        yield made
        made.dispose()
