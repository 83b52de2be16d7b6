import pytest

from jepsen_like.sim.ports.scheduler import silence
from tests.support.simulated.doctor_world import DoctorWorld


@pytest.fixture
def cluster_of():
    """Makes the test's cluster, of so many nodes and with these settings."""
    made = []

    def make(nodes, **settings):
        made.append(DoctorWorld(nodes, **settings))
        return made[-1]

    with silence():
        yield make
        for world in made:
            world.dispose()
