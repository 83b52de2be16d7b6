import asyncio

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.transactions.transactions import TransactionalWrites
from tests.support.simulated.transaction_world import TransactionWorld


@pytest.fixture
def make_world():
    worlds = []

    def make(*arguments, **options):
        worlds.append(TransactionWorld(*arguments, **options))
        return worlds[-1]

    with silence():
        yield make
        for world in worlds:
            world.dispose()


@pytest.fixture
def world(make_world):
    return make_world()


@pytest.fixture
def slow_answers(monkeypatch):
    """A coordinator's answer that a transaction is running takes two seconds to arrive."""
    join = TransactionalWrites._ask_coordinator

    async def slowly(*arguments):
        serial = await join(*arguments)
        await asyncio.sleep(2)
        return serial

    monkeypatch.setattr(TransactionalWrites, "_ask_coordinator", slowly)


@pytest.fixture(params=[False, True], ids=["older flow", "KIP-890"])
def own_epochs(request):
    return request.param
