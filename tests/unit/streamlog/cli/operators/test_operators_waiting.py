"""Commands wait for changes that the cluster carries out, and add advice to refusals."""

import asyncio
from collections.abc import Iterator

import pytest

from streamlog.cli.operators import waiting
from streamlog.cli.operators.waiting import poll_until_done, with_error_advice
from streamlog.client import ClientError
from streamlog.model.command_failure import CommandFailed


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    """Looks follow each other at once."""
    monkeypatch.setattr(waiting, "POLL_INTERVAL_S_MAX", 0.0)


async def test_it_waits_until_nothing_is_left() -> None:
    """Failures that pass are borne; others end the wait."""
    answers: Iterator[str | ClientError | None] = iter(
        ["two", ClientError("an election", retriable=True), "one", None]
    )

    async def look() -> str | None:
        answer = next(answers)
        if isinstance(answer, ClientError):
            raise answer
        return answer

    await poll_until_done(look, timeout_s=None, afterwards="")
    assert next(answers, "all were asked for") == "all were asked for"
    answers = iter([ClientError("no such thing")])
    with pytest.raises(ClientError, match="no such thing"):
        await poll_until_done(look, timeout_s=None, afterwards="")


async def test_its_patience_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    """After the time that was given, with what is left and what to do; and without an answer for
    long."""

    async def look() -> str | None:
        await asyncio.sleep(0)
        return "3 of 4"

    with pytest.raises(CommandFailed) as caught:
        await poll_until_done(look, timeout_s=0, afterwards="watch it")
    assert caught.value.message == "not done within 0 s: 3 of 4; watch it"

    async def silent() -> str | None:
        raise ClientError("nobody answers", retriable=True)

    monkeypatch.setattr(waiting, "NO_ANSWER_TIMEOUT_S", 0.0)
    with pytest.raises(ClientError, match="nobody answers"):
        await poll_until_done(silent, timeout_s=None, afterwards="")


def test_refusals_end_with_advice() -> None:
    """By reason; an error whose outcome is unknown says that the command may be repeated."""
    with (
        pytest.raises(CommandFailed, match="in use; drain it"),
        with_error_advice(NODE_IN_USE="drain it"),
    ):
        raise ClientError("in use", reason="NODE_IN_USE")
    with pytest.raises(CommandFailed, match="run the command again"), with_error_advice():
        raise ClientError("no answer", indefinite=True)
    with pytest.raises(ClientError, match="other"), with_error_advice(NODE_IN_USE="drain it"):
        raise ClientError("other", reason="OTHER")
