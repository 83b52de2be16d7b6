import pytest

from jepsen_like.sim.ports.scheduler import silence
from tests.support.simulated.backup_world import BackupWorld


@pytest.fixture
def make_world():
    worlds = []

    def make(*arguments, **options):
        worlds.append(BackupWorld(*arguments, **options))
        return worlds[-1]

    with silence():
        yield make
        for world in worlds:
            world.dispose()


@pytest.fixture
def world(make_world):
    return make_world()
