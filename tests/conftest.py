"""Settings for all tests: their tiers, and what makes a run repeatable.

Hypothesis tries the same examples in every run. To look for new ones, run
`pytest --hypothesis-profile=explore tests/properties`.
"""

from __future__ import annotations

import gc
import signal
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.constants_ast import is_local_module_file

from jepsen_like.sim.numbering import new_topics_with
from jepsen_like.sim.ports.scheduler import silence
from streamlog.tools import local_cluster
from tests.support import skips
from tests.support.processes.forked_commands import ForkedProcess
from tests.support.tiers import PART_COUNT, QUICK, assign_tier, has_no_quick_test, part_of

settings.register_profile(
    "repeatable",
    settings.default,
    deadline=None,
    derandomize=True,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.register_profile("explore", settings.default, deadline=None)
settings.load_profile("repeatable")
# At Python's default of 700, the objects of each simulated cluster are searched dozens of times.
gc.set_threshold(100_000, 10, 100)


def _gives_constants(path: str) -> bool:
    """Whether Hypothesis takes constants from a module's source for its examples.

    It looks at what is imported at the moment, so without this the examples would depend on which
    tests ran before in the same process, and would change with every number in the product.
    """
    now = settings.default
    return now is not None and not now.derandomize and is_local_module_file(path)


pytest.MonkeyPatch().setattr(
    "hypothesis.internal.conjecture.providers.is_local_module_file", _gives_constants
)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--part", type=int, choices=range(PART_COUNT), help="Run a tenth of the selected tests."
    )


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(skips)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    return (config.getoption("markexpr") == QUICK and has_no_quick_test(collection_path)) or None


def pytest_itemcollected(item: pytest.Item) -> None:
    assign_tier(item)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if (part := config.getoption("part")) is not None:
        items[:] = [item for item in items if part_of(item.nodeid) == part]


@pytest.fixture(scope="session", autouse=True)
def reruns_are_recorded_without_delay(pytestconfig: pytest.Config) -> None:
    """Turn off Nagle's algorithm on the socket over which a worker records reruns.

    pytest-rerunfailures sends two small messages in a row for each test. The second would wait
    40 ms for an acknowledgement, which is longer than most tests take.
    """
    connection = getattr(getattr(pytestconfig, "failures_db", None), "sock", None)
    if connection is not None:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


@pytest.fixture(scope="session", autouse=True)
def children_receive_signals() -> None:
    """Make the tests independent of how they were started.

    `nohup` ignores SIGHUP, and a shell ignores SIGINT and SIGQUIT in a background job. A child
    process inherits an ignored signal, but not a handler.
    """
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    for signal_number in (signal.SIGHUP, signal.SIGQUIT, signal.SIGTERM):
        if signal.getsignal(signal_number) is signal.SIG_IGN:
            signal.signal(signal_number, lambda *_: None)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())


@pytest.fixture(scope="session", autouse=True)
def local_nodes_start_quickly() -> Iterator[None]:
    """Fork the nodes of each `LocalCluster`, and spare each the writing of 128 MiB of journal files."""
    forking = SimpleNamespace(**{**vars(subprocess), "Popen": ForkedProcess})
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(local_cluster, "subprocess", forking)
        patch.setitem(local_cluster.NODE_DEFAULTS, "STREAMLOG_JOURNAL_FILE_BYTES", str(8 << 20))
        yield


@pytest.fixture
def new_interpreters(monkeypatch: pytest.MonkeyPatch) -> None:
    """Start the test's nodes and commands in new interpreters, as an operator does."""
    monkeypatch.setattr(ForkedProcess, "is_enabled", False)


@pytest.fixture(scope="module", autouse=True)
def earlier_objects_are_frozen() -> None:
    """Keep what earlier modules left alive out of later garbage collections.

    Each simulated cluster ends with several full collections, which would otherwise get slower and
    slower as the run goes on.
    """
    with silence():
        pass
    gc.freeze()


@pytest.fixture
def old_topics() -> Iterator[None]:
    """Have simulated nodes create topics as before cluster version 8, without dense offsets."""
    with new_topics_with(0):
        yield


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print the first failure of each test that `--reruns` tried again. It is still a defect."""
    for report in terminalreporter.getreports("rerun"):
        terminalreporter.section(f"failed before it passed: {report.nodeid}")
        terminalreporter.line(str(report.longrepr))
        for title, text in report.sections:
            terminalreporter.section(title, "-")
            terminalreporter.line(text)
