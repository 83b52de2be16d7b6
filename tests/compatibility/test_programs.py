"""Programs of earlier versions run unchanged."""

from __future__ import annotations

import os
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from streamlog.tools.local_cluster import LocalCluster
from tests.support.archives import extract_all
from tests.support.processes.cli_shell import TIMEOUT_S

FOLDER = Path(__file__).parent
PROGRAMS = [FOLDER / "programs" / name for name in ("blocking.py", "with_asyncio.py")]


def run(*command: str | Path, **environment: str) -> None:
    """As a user who has the commands in the path."""
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    done = subprocess.run(
        command,
        env={**os.environ, "PATH": path, **environment},
        capture_output=True,
        text=True,
        timeout=5 * TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda path: path.stem)
def test_programs_of_3487d84_run_unchanged(program: Path, cluster: LocalCluster) -> None:
    """Every call and argument that there was, and results read as programs read them."""
    run(sys.executable, program, cluster.bootstrap)


@pytest.mark.quick
async def test_the_program_of_1133edc_runs_unchanged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It uses `Client`, queues and scheduled messages on a node that requires logins."""
    password = tmp_path / "password"
    password.touch(0o600)
    password.write_text("the password of the administrator")
    monkeypatch.setenv("STREAMLOG_ADMIN_PASSWORD_FILE", str(password))
    secured = LocalCluster(tmp_path / "nodes", nodes=1)
    try:
        await secured.start()
        program = FOLDER / "programs" / "of_1133edc.py"
        run(sys.executable, program, secured.bootstrap, ADMIN_PASSWORD=password.read_text())
    finally:
        secured.kill_all()


async def test_the_program_of_f8101eb9_runs_unchanged(tmp_path: Path) -> None:
    """It uses transactions, tables, schemas, workers, exchanges and backups."""
    node = LocalCluster(tmp_path / "nodes", nodes=1)
    try:
        await node.start()
        run(sys.executable, FOLDER / "programs" / "of_f8101eb9.py", node.bootstrap, tmp_path)
    finally:
        node.kill_all()


def test_commands_of_3487d84_run_unchanged(tmp_path: Path, cluster: LocalCluster) -> None:
    """Those of every day, with what scripts read of their output."""
    with tarfile.open(FOLDER / "stored" / "format-1.tar.xz") as packed:
        extract_all(packed, tmp_path)
    run(
        *("bash", FOLDER / "programs" / "commands.sh", tmp_path / "stopped" / "node-1"),
        STREAMLOG_BOOTSTRAP=cluster.bootstrap,
        XDG_CONFIG_HOME=str(tmp_path),
    )
