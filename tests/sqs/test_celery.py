"""A Celery worker on its SQS transport."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from tests.support.processes.cli_shell import TIMEOUT_S
from tests.support.processes.node_processes import until
from tests.support.tiers import tiered

HERE = Path(__file__).parent


@contextmanager
def worker(**where):
    command = [sys.executable, "-m", "celery", "-A", "celery_tasks", "worker", "--concurrency=2"]
    with subprocess.Popen(command, start_new_session=True, **where) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


@pytest.mark.parametrize("queue", tiered(["celery", "celery.fifo"], ci=1))
def test_every_task_is_done_though_one_fails_and_one_kills_its_worker(variables, tmp_path, queue):
    where = {"cwd": tmp_path, "env": variables | {"PYTHONPATH": str(HERE), "QUEUE": queue}}
    (done := tmp_path / "done").touch()
    subprocess.run([sys.executable, HERE / "celery_tasks.py"], check=True, **where)
    with worker(**where) as first:
        assert first.wait(TIMEOUT_S) == -signal.SIGKILL
    wanted = {"retried", "survived", *map(str, range(200))}
    with worker(**where):
        until(lambda: set(done.read_text().split()) == wanted, "all tasks are done")
