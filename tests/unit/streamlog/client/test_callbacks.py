"""What an application's functions raise stays with the application."""

from __future__ import annotations

import asyncio
import logging
from functools import partial

import pytest

from streamlog.client.callbacks import as_application_error, call_and_log_errors


def told(place, error):
    raise RuntimeError(f"{place}: an application's own error, {error}")


@pytest.mark.parametrize("callback", [told, partial(told)])
def test_an_error_is_logged_with_its_traceback_and_named_callback(
    callback, caplog: pytest.LogCaptureFixture
) -> None:
    """The caller goes on."""
    call_and_log_errors(callback, "here", None)
    (record,) = caplog.records
    assert (record.getMessage(), record.levelno) == ("callback_failed", logging.ERROR)
    assert vars(record)["callback"] == "told"
    assert "an application's own error" in caplog.text


def test_a_coroutine_function_is_named(caplog: pytest.LogCaptureFixture) -> None:
    """Nobody awaits it: what it was to do is not done."""

    async def store(place, error):
        raise AssertionError

    call_and_log_errors(store, "here", None)
    assert "store returned a coroutine, which nobody awaits here" in caplog.text


def test_a_cancellation_of_its_own_does_not_cancel_the_client() -> None:
    """As `future.result()` raises it in a callback."""

    def cancelled() -> None:
        raise asyncio.CancelledError

    call_and_log_errors(cancelled)


@pytest.mark.parametrize("end", [SystemExit, KeyboardInterrupt])
def test_what_is_to_end_the_program_passes(end: type[BaseException]) -> None:
    """`sys.exit` in a callback is meant."""

    def leave() -> None:
        raise end

    with pytest.raises(end):
        call_and_log_errors(leave)


async def test_a_cancelled_task_is_told_from_a_function_that_cancels_itself() -> None:
    """Only the task's owner ends it."""
    found: list[Exception | None] = []

    async def call(work) -> None:
        try:
            await work
        except BaseException as raised:
            found.append(as_application_error(raised))

    async def cancelled_inside() -> None:
        raise asyncio.CancelledError

    await call(cancelled_inside())
    assert str(found[0]) == "a callback or handler raised CancelledError by itself"
    task = asyncio.create_task(call(asyncio.sleep(3_600)))
    await asyncio.sleep(0)
    task.cancel()
    await task
    assert found[1] is None
