"""An Admin that has known the topic before."""

import pytest

from jepsen_like.sim.ports.scheduler import silence
from tests.support.simulated.client_world import ClientWorld, simulated

PAIR = ("orders", 0)


@pytest.fixture
def world():
    with silence():
        yield (made := ClientWorld())
        made.dispose()


@simulated
async def test_offsets_and_lag_are_those_of_the_new_topic(world):
    async with world.client(None, as_node=True) as client:
        first, second, fresh = (client.admin() for _ in range(3))
        for admin in (first, second):
            await admin.list_offsets([PAIR], "latest")
        await fresh.delete_topic("orders")
        await fresh.create_topic("orders", partitions=1, replication_factor=1)
        await fresh.reset_group_offsets("g", {PAIR: 0}, create=True)
        assert await first.list_offsets([PAIR], "latest") == await fresh.list_offsets(
            [PAIR], "latest"
        )
        assert [each.lag_records for each in (await second.describe_group("g")).partitions] == [0]
