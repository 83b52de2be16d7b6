"""Commands whose output goes nowhere, or comes from nowhere."""

from __future__ import annotations

import asyncio
import inspect
import os
import subprocess
import sys
from collections.abc import Coroutine
from pathlib import Path
from typing import Any

import pytest

from streamlog.cli.remote import run_command
from streamlog.cli.target import TargetCluster
from streamlog.client import ConnectionLost
from streamlog.model.command_failure import CommandFailed
from streamlog.model.errors import UNAVAILABLE

pytestmark = pytest.mark.long

COMMAND = f"{sys.executable} -m streamlog.cli.main"


def bash(line: str, directory: Path, output: int = subprocess.PIPE) -> tuple[int, str, str]:
    """Exit code of the line, output, errors. `output`: a descriptor for what it prints."""
    done = subprocess.run(
        ["bash", "-c", line.replace("streamlog ", f"{COMMAND} ")],
        stdout=output,
        stderr=subprocess.PIPE,
        text=True,
        check=False,
        timeout=120,
        env={**os.environ, "XDG_CONFIG_HOME": str(directory), "COLUMNS": "80"},
    )
    return done.returncode, done.stdout or "", done.stderr


@pytest.mark.parametrize("command", ["--help", "server --help", "config show", "profile list"])
def test_nobody_reads(command: str, tmp_path: Path) -> None:
    """A closed pipe ends every command without a word."""
    reader, writer = os.pipe()
    os.close(reader)
    try:
        code, _, errors = bash(f"streamlog {command}", tmp_path, writer)
    finally:
        os.close(writer)
    assert (code, errors) == (141, "")


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="this system has no full device")
@pytest.mark.parametrize("command", ["--help", "config show -o json", "profile list"])
def test_the_disk_is_full(command: str, tmp_path: Path) -> None:
    """Said in one line, and by the exit code."""
    code, _, errors = bash(f"streamlog {command} > /dev/full", tmp_path)
    assert (code, errors) == (1, "error: [Errno 28] No space left on device\n")


def test_closed_streams(tmp_path: Path) -> None:
    """As a daemon may start a command: without input, without output, without both."""
    for line in ("profile list", "profile delete x"):
        for closed in ("<&-", ">&-", "<&- >&- 2>&-"):
            code, _, errors = bash(f"streamlog {line} {closed}", tmp_path)
            assert code == (2 if "delete" in line else 0), (line, closed)
            assert "Traceback" not in errors


def test_a_wrong_command_line_is_told_before_a_dead_cluster(tmp_path: Path) -> None:
    """Whoever mends the one has not to be told of the other afterwards."""
    code, _, errors = bash("streamlog topic alter x -b 127.0.0.1:1", tmp_path)
    assert (code, "nothing to change" in errors) == (2, True)
    code, _, errors = bash("streamlog topic list -b 127.0.0.1:1", tmp_path)
    assert (code, "no node answers" in errors) == (1, True)


def test_ctrl_c_while_a_command_starts(monkeypatch: pytest.MonkeyPatch) -> None:
    """While its modules are loaded, and before its work began: 130, and no word of it."""
    interrupted = (
        "import sys\n"
        "class Finder:\n"
        "    def find_spec(self, name, path, target=None):\n"
        "        if name == 'typer': raise KeyboardInterrupt\n"
        "sys.meta_path.insert(0, Finder())\n"
        "from streamlog.cli.entry import main\n"
        "main()\n"
    )
    done = subprocess.run(
        [sys.executable, "-c", interrupted], capture_output=True, timeout=120, check=False
    )
    assert (done.returncode, done.stderr) == (130, b"")

    async def command() -> None:
        """Never begun."""

    def interrupt(main: Coroutine[Any, Any, None]) -> None:
        main.close()
        raise KeyboardInterrupt

    monkeypatch.setattr(asyncio, "run", interrupt)
    work = command()
    with pytest.raises(KeyboardInterrupt):
        run_command(work, TargetCluster(("127.0.0.1:1",), "nowhere"))
    assert inspect.getcoroutinestate(work) == inspect.CORO_CLOSED


@pytest.mark.parametrize(
    ("sent", "said"), [(True, "may have taken effect"), (False, "no node answers")]
)
def test_a_lost_connection_says_whether_the_request_may_have_arrived(sent: bool, said: str) -> None:
    async def command() -> None:
        raise ConnectionLost("socket closed", code=UNAVAILABLE, indefinite=sent)

    with pytest.raises(CommandFailed, match=said):
        run_command(command(), TargetCluster(("127.0.0.1:1",), "nowhere"), reach=False)
