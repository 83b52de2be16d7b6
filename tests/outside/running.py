"""Installs a suite, and runs it in new namespaces that have only loopback.

The runner starts this module inside those namespaces, where it calls the suite's `run`. All
processes of a run end with it.
"""

from __future__ import annotations

import asyncio
import fcntl
import hashlib
import inspect
import pickle
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

from benchmarks.peers.peer import CACHE, require
from tests.outside.suite import NOT_RUN, SKIPPED, Job, Outcome, Outcomes, folder_of, load
from tests.support.brokers import ROOT
from tests.support.processes.isolated import ISOLATED, require_isolation

PINS = "requirements.txt", "go.mod", "go.sum", "package-lock.json", "pom.xml"
"""These files of a suite's folder pin its versions."""
LOGS = ROOT / "var" / "compatibility"
"""This folder keeps the logs and the servers' data of each suite that failed."""


class BrokenRun(Exception):
    """A suite could not be installed, or did not run to its end."""


def install(name: str, *, original: bool) -> Job:
    """Download and build a suite unless the cache has it, and return the job that runs it."""
    suite, folder = load(name), folder_of(name)
    if original and suite.original is None:
        raise BrokenRun("The original broker of this suite cannot run on one machine.")
    pins = [(folder / each).read_text() for each in PINS if (folder / each).exists()]
    recipe = repr([suite.version, sys.version, inspect.getsource(suite.install), pins])
    downloads = CACHE / "outside" / f"{name}-{hashlib.sha256(recipe.encode()).hexdigest()[:12]}"
    job = Job(folder, downloads, LOGS / name, original)
    downloads.parent.mkdir(parents=True, exist_ok=True)
    # All checkouts share the cache, and an interrupted installation may have left a part.
    with downloads.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        try:
            require("ip", "iproute2")
            if not (done := downloads / ".installed").exists():
                shutil.rmtree(downloads, ignore_errors=True)
                downloads.mkdir()
                suite.install(job)
                done.touch()
            if original and suite.original is not None:
                asyncio.run(suite.original.install())
        except (OSError, RuntimeError, subprocess.CalledProcessError) as error:
            raise BrokenRun(f"The installation failed: {error}") from error
    return job


def run(name: str, job: Job, attempt: str) -> Outcomes:
    """Run an installed suite in the subfolder `attempt` of its scratch folder."""
    job = replace(job, scratch=job.scratch / attempt)
    job.scratch.mkdir(parents=True)
    exchange, log = job.scratch / "job.pickle", job.scratch / "output.log"
    exchange.write_bytes(pickle.dumps(job))
    command = [*ISOLATED, sys.executable, "-m", __name__, name, str(exchange)]
    timeout_s = load(name).timeout_s
    with log.open("w") as file:
        try:
            subprocess.run(
                command,
                cwd=ROOT,
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                timeout=timeout_s,
                check=True,
            )
        except subprocess.TimeoutExpired:
            raise BrokenRun(f"It did not end within {timeout_s:.0f} s. See {log}.") from None
        except subprocess.CalledProcessError:
            ending = log.read_text(errors="replace")[-2_000:]
            raise BrokenRun(f"It did not run to its end. {log} ends with:\n{ending}") from None
    outcomes: Outcomes = pickle.loads(exchange.read_bytes())
    return outcomes


def logs_with_tracebacks(job: Job) -> list[Path]:
    """Return the logs in which a node reported a defect. No client may cause one."""
    logs = sorted(job.scratch.rglob("node-*.log"))
    return [log for log in logs if "Traceback" in log.read_text(errors="replace")]


def _run_here(name: str, exchange: Path) -> None:
    require_isolation()
    job: Job = pickle.loads(exchange.read_bytes())
    outcomes = {
        # A Go subtest starts together with its parent, so only its outcome can be left out.
        test: outcome if job.may_run(test) or outcome.status == SKIPPED else Outcome(NOT_RUN)
        for test, outcome in load(name).run(job).items()
        if job.is_wanted(test)
    }
    exchange.write_bytes(pickle.dumps(outcomes))


if __name__ == "__main__":
    _run_here(sys.argv[1], Path(sys.argv[2]))
