"""Installs and runs the suites that use pytest. Each gets a virtual environment of its own."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

from tests.outside.suite import FAILED, Job, Outcome, Outcomes

PLUGINS = Path(__file__).with_name("plugins")
TESTS_PASSED, TESTS_FAILED, NO_TESTS = 0, 1, 5
"""These are the exit codes of a pytest run that came to its end."""


def python_of(job: Job) -> Path:
    """Return the interpreter of the suite's virtual environment."""
    return job.downloads / "venv" / "bin" / "python"


def install_requirements(job: Job, requirements: Path | None = None) -> None:
    """Create the virtual environment, by default from the suite's `requirements.txt`."""
    uv = [sys.executable, "-m", "uv", "--quiet"]
    subprocess.run([*uv, "venv", "--python", sys.executable, job.downloads / "venv"], check=True)
    pins = requirements or job.folder / "requirements.txt"
    subprocess.run([*uv, "pip", "install", "--python", python_of(job), "-r", pins], check=True)


def download_source(job: Job, package: str, version: str, *members: str) -> None:
    """Unpack a source package from PyPI into `source/` of the downloads.

    Name `members`, such as "tests", if the package's own code would hide the installed one.
    """
    archives, source = job.downloads / "archives", job.downloads / "source"
    pip = [sys.executable, "-m", "pip", "download", "--quiet", "--no-deps", "--dest", str(archives)]
    subprocess.run([*pip, "--no-binary", package, f"{package}=={version}"], check=True)
    (archive,) = archives.iterdir()
    source.mkdir(exist_ok=True)
    top = archive.name.removesuffix(".tar.gz")
    unpack = ["tar", "--no-same-owner", "--strip-components=1", "-C", str(source), "-xf"]
    subprocess.run([*unpack, archive, *(f"{top}/{each}" for each in members)], check=True)
    archive.unlink()


def run_pytest(
    job: Job,
    *arguments: str,
    counted: str = "",
    variant: str = "",
    environment: Mapping[str, str] | None = None,
    directory: Path | None = None,
    python: Path | None = None,
) -> Outcomes:
    """Run pytest, by default in `source/` of the downloads, and return the outcomes by node id.

    Only the tests whose ids contain a match of the regular expression `counted` belong to the
    suite. A suite that runs its tests in several ways puts a `variant` before the ids of each.
    `-p NAME` loads a plugin from the suite's folder.
    """
    report, selection = job.scratch / "outcomes.jsonl", job.scratch / "selection.json"
    report.write_text("")
    selection.write_text(json.dumps([variant, counted, job.only, job.not_run]))
    variables = {
        "PYTHONPATH": os.pathsep.join(map(str, (PLUGINS, job.folder))),
        "PYTEST_ADDOPTS": "",
        "PYTHONDONTWRITEBYTECODE": "",
        "OUTSIDE_OUTCOMES": str(report),
        "OUTSIDE_SELECTION": str(selection),
    }
    options = ["-p", "outside_outcomes", "-p", "no:cacheprovider", "--tb=short", "--durations=10"]
    code = subprocess.call(
        [python or python_of(job), "-m", "pytest", *options, *arguments],
        cwd=directory or job.downloads / "source",
        env={**os.environ, **variables, **(environment or {})},
    )
    if code not in (TESTS_PASSED, TESTS_FAILED, NO_TESTS):
        raise RuntimeError(f"pytest ended with the code {code}.")
    outcomes: Outcomes = {}
    for test, status, text in map(json.loads, report.read_text().splitlines()):
        if test not in outcomes or outcomes[test].status != FAILED:
            outcomes[test] = Outcome(status, text)
    return outcomes
