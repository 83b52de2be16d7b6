import pytest

from jepsen_like.sim.ports.scheduler import silence
from tests.support.simulated.transactional_clients import TransactionalClients


@pytest.fixture
def world(request):
    with silence():
        made = TransactionalClients(getattr(request, "param", 1))
        yield made
        made.fabric.unblock_all()
        made.dispose()
