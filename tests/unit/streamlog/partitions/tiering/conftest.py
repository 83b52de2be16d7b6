import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.storage.tier import blocks
from tests.support.simulated.tiered_world import TieredWorld


@pytest.fixture
def make_world(monkeypatch):
    monkeypatch.setattr(blocks, "BLOCK_BYTES", 11_000)  # Each object has two blocks.
    worlds = []

    def make(*arguments, kind=TieredWorld, **options):
        worlds.append(kind(*arguments, **options))
        return worlds[-1]

    with silence():
        yield make
        for world in worlds:
            world.dispose()
