"""No caller can use up the turns, cursors or surveys that all callers share."""

import asyncio

import pytest

from streamlog.tools.console.fairness import ConcurrencyLimit, FairLimiter, Requester, TooBusy
from streamlog.tools.console.sessions import STORED_VALUES_MAX, UrlValueStore
from streamlog.tools.console.surveys import SURVEYS_MAX, BackgroundQueryCache

MODEST = Requester("10.0.0.1", "modest")
GREEDY = {
    "at the same address": lambda _: Requester("10.0.0.1", "greedy"),
    "with ever new cookies": lambda number: Requester("10.0.0.2", str(number)),
}


@pytest.fixture(params=GREEDY.values(), ids=list(GREEDY))
def greedy(request):
    return request.param


async def test_a_flood_waits_or_is_refused_while_others_get_their_turn(greedy):
    turns = FairLimiter(
        "reads",
        browser=ConcurrencyLimit(1, 2),
        account=ConcurrencyLimit(2, 4),
        everybody=ConcurrencyLimit(3, 10),
    )
    done, running = asyncio.Event(), []

    async def work(caller):
        async with turns.acquire(caller):
            running.append(caller)
            await done.wait()

    flood = [asyncio.create_task(work(greedy(number))) for number in range(50)]
    await asyncio.sleep(0)
    async with asyncio.timeout(60), turns.acquire(MODEST):
        assert len(running) <= 2
    flood[1].cancel()
    done.set()
    outcomes = await asyncio.gather(*flood, return_exceptions=True)
    assert sum(isinstance(each, TooBusy) for each in outcomes) >= 44
    assert (outcomes[0], outcomes[2], turns._semaphores) == (None, None, {})


def test_a_flood_of_cursors_leaves_those_of_others(greedy):
    kept = UrlValueStore[int]()
    name = kept.put(-1, MODEST)
    names = [kept.put(number, greedy(number)) for number in range(3 * STORED_VALUES_MAX)]
    assert kept.get(name) == -1
    assert sum(kept.get(each) is not None for each in names) == STORED_VALUES_MAX - 1


async def test_neither_a_flood_of_surveys_nor_a_change_cancels_the_survey_of_another(greedy):
    surveys = BackgroundQueryCache()
    own, shared = surveys.of("own", MODEST), surveys.of("shared", greedy(0))
    surveys.of("shared", MODEST)
    surveys.invalidate(greedy(0))
    assert surveys.of("shared", MODEST) is shared
    for number in range(3 * SURVEYS_MAX):
        surveys.of(number, greedy(number))
    assert surveys.of("own", MODEST) is own
    surveys.invalidate(MODEST)
    assert surveys.of("own", MODEST) is not own
