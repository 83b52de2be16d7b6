"""Surveys keep pages quick and nodes idle; what a session keeps is bounded."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from streamlog.client import ClientError
from streamlog.tools.console import surveys
from streamlog.tools.console.sessions import STORED_VALUES_MAX, UrlValueStore
from streamlog.tools.console.surveys import (
    RESULT_AGE_S_MAX,
    SURVEYS_MAX,
    BackgroundQuery,
    BackgroundQueryCache,
)


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now_s=0.0)
    clock.monotonic = clock.thread_time = lambda: clock.now_s
    monkeypatch.setattr(surveys, "time", clock)
    return clock


async def test_a_slow_survey_rests_and_its_last_answer_is_shown_meanwhile(clock):
    survey, asked = BackgroundQuery[int](), []

    async def ask():
        asked.append(clock.now_s)
        clock.now_s += 2
        return len(asked)

    await asyncio.gather(survey.refresh_if_due(ask, 60), survey.refresh_if_due(ask, 60))
    clock.now_s += 19
    await survey.refresh_if_due(ask, 60)
    assert (asked, survey.value, survey.is_pending) == ([0], 1, False)
    clock.now_s += 2
    await survey.refresh_if_due(ask, 1)
    assert (survey.value, survey.is_pending) == (1, True)
    await survey.refresh_if_due(ask, 60)
    assert survey.value == 2
    clock.now_s += RESULT_AGE_S_MAX + 1
    await survey.refresh_if_due(ask, 1)
    assert survey.value is None
    await survey.refresh_if_due(ask, 60)


async def test_a_refusal_replaces_the_answer_and_a_defect_is_raised(clock):
    survey, outcomes = BackgroundQuery[str](), iter([None, ClientError("no"), KeyError("defect")])

    async def ask():
        if error := next(outcomes):
            raise error
        return "secret"

    await survey.refresh_if_due(ask, 60)
    clock.now_s += 2
    await survey.refresh_if_due(ask, 60)
    assert (survey.value, str(survey.error)) == (None, "no")
    clock.now_s += 2
    with pytest.raises(KeyError):
        await survey.refresh_if_due(ask, 60)


async def test_surveys_beyond_the_limit_are_ended():
    kept, before = BackgroundQueryCache(), len(asyncio.all_tasks())
    for key in range(3 * SURVEYS_MAX):
        await kept.of(key).refresh_if_due(asyncio.Event().wait, 0)
    await asyncio.sleep(0)
    assert len(asyncio.all_tasks()) == before + SURVEYS_MAX
    await kept.close()
    assert len(asyncio.all_tasks()) == before


def test_the_oldest_cursor_is_forgotten():
    kept = UrlValueStore[int]()
    names = [kept.put(number) for number in range(STORED_VALUES_MAX + 1)]
    assert [kept.get(name) for name in names] == [None, *range(1, STORED_VALUES_MAX + 1)]
