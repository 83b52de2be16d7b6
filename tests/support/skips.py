"""Turns a skipped test into a failure when FORBID_SKIPS is set, as it is in CI.

Tests skip when a tool is missing or a download fails. That helps a developer, but in CI it would
give a green run that has not tested what it should.
"""

from __future__ import annotations

import os
from collections.abc import Generator
from typing import TypeVar

import pytest

ALLOWED = {
    "uvloop asks the system itself": "uvloop does not resolve names through `socket.getaddrinfo`.",
    "there is no python3.14": "Debian 12 has no Python 3.14. `make test-newest` covers it.",
}
"""The messages of the skips that CI accepts, each with the reason why."""

Report = TypeVar("Report", pytest.TestReport, pytest.CollectReport)


def _fail_if_forbidden(report: Report) -> Report:
    if os.environ.get("FORBID_SKIPS") and report.skipped and isinstance(report.longrepr, tuple):
        message = report.longrepr[2].removeprefix("Skipped: ")
        if message not in ALLOWED:
            report.outcome = "failed"
            report.longrepr = f"This skip is not listed in tests/support/skips.py: {message}"
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    return _fail_if_forbidden((yield))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    return _fail_if_forbidden((yield))
