"""Builds and runs the tests of Go packages. The suite's `go.mod` and `go.sum` pin the versions."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections import defaultdict
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor

from benchmarks.peers.peer import require
from tests.outside.suite import FAILED, NOT_RUN, PASSED, SKIPPED, Job, Outcome, Outcomes, as_regex

STATUSES = {"PASS": PASSED, "FAIL": FAILED, "SKIP": SKIPPED}
QUICK_BUILD = "-gcflags=-N -l", "-ldflags=-s -w"
"""With these flags, a large package is built without optimization and debugging symbols."""


def build_tests(job: Job, package: str, *flags: str) -> None:
    """Compile a package's tests, and copy its source, because tests read files beside it."""
    require("go", "Go")
    build = ["go", "test", "-c", "-vet=off", *flags, "-o", str(job.downloads / "tests"), package]
    subprocess.run(build, cwd=job.folder, check=True)
    where = ["go", "list", "-f", "{{.Dir}}", package]
    source = subprocess.check_output(where, cwd=job.folder, text=True).strip()
    shutil.copytree(source, job.downloads / "source", copy_function=shutil.copyfile)
    subprocess.run(["chmod", "-R", "u+w", job.downloads / "source"], check=True)


def tests_that_mention(job: Job, names: str) -> str:
    """Return a value for `counted`: the tests whose source contains a match of `names`."""
    files = (job.downloads / "source").glob("*_test.go")
    source = "".join(each.read_text() for each in files)
    tests = re.findall(r"(?ms)^func (Test\w+)\((.*?)^}", source)
    return as_regex([test for test, body in tests if re.search(names, body)])


def run_tests(
    job: Job,
    *flags: str,
    counted: str = "",
    environment: Mapping[str, str] | None = None,
    workers: int = 1,
    test_timeout_s: int = 300,
) -> Outcomes:
    """Run the tests whose names contain a match of `counted`, and return their outcomes.

    Each top-level test gets its own process, so that a panic or a hang fails only that test. A test
    with subtests counts through them.
    """
    program, source = job.downloads / "tests", job.downloads / "source"
    variables = {**os.environ, **(environment or {})}

    def run(test: str) -> Outcomes:
        if not job.may_run(test):
            return {test: Outcome(NOT_RUN)}
        options = ["-test.v", f"-test.run=^{test}$", f"-test.timeout={test_timeout_s}s", *flags]
        output = subprocess.run(
            [program, *options],
            cwd=source,
            env=variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            check=False,
        ).stdout.decode(errors="replace")
        print(output, flush=True)
        return outcomes_in(output, test)

    def is_wanted(test: str) -> bool:
        # The selection may name only a subtest, as in "TestGroup/sticky".
        return job.is_wanted(test) or f"{test}/" in job.only

    listed = subprocess.check_output([program, "-test.list=^Test"], cwd=source, env=variables)
    tests = [t for t in re.findall(r"(?m)^Test\w+$", listed.decode()) if re.search(counted, t)]
    with ThreadPoolExecutor(workers) as pool:
        parts = pool.map(run, filter(is_wanted, tests))
        return {test: outcome for part in parts for test, outcome in part.items()}


def outcomes_in(output: str, test: str) -> Outcomes:
    """Return the outcomes in the verbose output of one top-level test, each with what it logged."""
    logs: dict[str, str] = defaultdict(str)
    for name, text in re.findall(r"(?ms)^=== \w+ +(\S+)$(.*?)(?=^=== |^--- |\Z)", output):
        logs[name] += text
    results = re.findall(r"(?m)--- (PASS|FAIL|SKIP): (\S+) \(", output)
    statuses = {name: STATUSES[word] for word, name in results}
    if test not in statuses or re.search(r"(?m)^panic: ", output):
        return {test: Outcome(FAILED, output.partition("\ngoroutine ")[0])}
    outcomes = {}
    for name, status in statuses.items():
        below = [each for other, each in statuses.items() if other.startswith(f"{name}/")]
        # A parent also counts if it failed for a reason of its own.
        if not below or (status == FAILED and FAILED not in below):
            outcomes[name] = Outcome(status, logs[name])
    return outcomes
