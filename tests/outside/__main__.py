"""Runs other projects' test suites against real clusters, and keeps their scores."""

from __future__ import annotations

import argparse
import re
import shutil
import sys
import time
from dataclasses import replace

from tests.outside import expectations, page, running
from tests.outside.expectations import Comparison
from tests.outside.running import BrokenRun
from tests.outside.suite import PASSED, Outcomes, folder_of, load, names
from tests.support.tiers import PART_COUNT

FAILURE_CHARACTERS_SHOWN = 600


def check(name: str, *, original: bool = False, only: str = "") -> list[str]:
    """Run one suite, and return what was unexpected. A complete, clean run records its score."""
    expected = expectations.read(folder_of(name))
    job = running.install(name, original=original)
    job = replace(job, only=only, not_run=expectations.not_run(expected, original=original))
    shutil.rmtree(job.scratch, ignore_errors=True)
    outcomes = running.run(name, job, "first")
    result = expectations.compare(outcomes, expected, original=original)
    if failed := result.unexpected_failures:
        # Outside tests have short deadlines, which one bad moment on a busy machine can miss.
        again = replace(job, only=rf"\A(?:{'|'.join(map(re.escape, failed))})\Z")
        for test, outcome in running.run(name, again, "second").items():
            if outcome.status == PASSED:
                print(f"{name}: RERUN {test}: {_ending(outcomes[test].text)}")
                outcomes[test] = outcome
        result = expectations.compare(outcomes, expected, original=original)
    print(f"{name}: {result.passed} of {result.total} tests passed.")

    problems = _surprises(result, outcomes)
    problems += [
        f"A node logged a traceback in {log}." for log in running.logs_with_tracebacks(job)
    ]
    if not only:
        problems += [f"No test matches the pattern {each!r}." for each in result.unused_patterns]
    if not (only or original or problems):
        if result.passed < (before := page.recorded_score(name).get("passed", 0)):
            return [f"Before, {before} tests passed. Only a change of score.json may lower that."]
        page.record_score(name, result)
    if problems:
        return [*problems, f"The logs are in {job.scratch}."]
    shutil.rmtree(job.scratch, ignore_errors=True)
    return []


def _surprises(result: Comparison, outcomes: Outcomes) -> list[str]:
    return [
        *(f"FAILED {t}: {_ending(outcomes[t].text)}" for t in result.unexpected_failures),
        *(f"PASSED {test}, so remove it from expected.toml." for test in result.unexpected_passes),
        *(["No test ran."] if not result.total else []),
    ]


def _ending(text: str) -> str:
    return text.strip()[-FAILURE_CHARACTERS_SHOWN:].replace("\n", "\n    ")


def main(arguments: list[str]) -> int:
    """Run the command, and return its exit code."""
    parser = argparse.ArgumentParser(prog="python -m tests.outside", description=__doc__)
    parser.add_argument("suites", nargs="*", metavar="SUITE", help="By default, all suites run.")
    parser.add_argument("--quick", action="store_true", help="Run the suites that CI always runs.")
    parser.add_argument(
        "--part",
        type=int,
        choices=range(PART_COUNT),
        help="Run every tenth suite, from this one on.",
    )
    parser.add_argument("--original", action="store_true", help="Test the original brokers.")
    parser.add_argument(
        "--only", default="", metavar="REGEX", help="Run the tests whose ids contain a match."
    )
    options = parser.parse_args(arguments)
    chosen = [name for each in options.suites for name in each.split(",")]
    if unknown := [name for name in chosen if name not in names()]:
        parser.error(f"There is no suite {unknown[0]!r}. The suites are: {', '.join(names())}.")
    try:
        re.compile(options.only)
    except re.error as error:
        parser.error(f"{options.only!r} is not a regular expression: {error}.")
    chosen = chosen or [
        name
        for name in (names() if options.part is None else names()[options.part :: PART_COUNT])
        if (load(name).quick or not options.quick) and (load(name).original or not options.original)
    ]

    failed = []
    for name in chosen:
        start = time.monotonic()
        print(f"{name}: The suite is starting.", flush=True)
        try:
            problems = check(name, original=options.original, only=options.only)
        except (BrokenRun, ValueError) as error:
            problems = [str(error)]
        for problem in problems:
            print(f"{name}: {problem}")
        print(f"{name}: The suite took {time.monotonic() - start:.0f} s.", flush=True)
        failed += [name] if problems else []
    if failed:
        print(f"These suites had unexpected results: {', '.join(failed)}.", file=sys.stderr)
    return 1 if failed else 0


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:]))
    except KeyboardInterrupt:
        sys.exit(130)
