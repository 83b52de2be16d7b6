"""The runner of the outside suites notices every result that differs from the expectations."""

import json
import shutil
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from tests.outside import __main__ as command
from tests.outside import expectations, page, running
from tests.outside.expectations import ExpectedFailure, compare
from tests.outside.go_suites import outcomes_in
from tests.outside.python_suites import run_pytest
from tests.outside.suite import (
    FAILED,
    NOT_RUN,
    PASSED,
    SKIPPED,
    Job,
    Outcome,
    as_regex,
    folder_of,
    names,
)

GOOD, BAD = Outcome(PASSED), Outcome(FAILED, "no such command")
LIMIT = ExpectedFailure("limit", "It is not served.", ["b[*]"], "x.md", message="no such")
ALSO_THERE = ExpectedFailure("original", "It needs Docker.", ["c"], run=False)


def test_expected_failures_count_in_the_total_and_skipped_tests_do_not():
    outcomes = {"a": GOOD, "b[1]": BAD, "b[2]": BAD, "c": Outcome(NOT_RUN), "d": Outcome(SKIPPED)}
    result = compare(outcomes, [LIMIT, ALSO_THERE], original=False)
    assert result == expectations.Comparison(1, 4, {"fault": 0, "limit": 2, "original": 1})


def test_every_difference_from_the_expectations_is_reported():
    outcomes = {"a": BAD, "b[1]": GOOD, "b[2]": Outcome(FAILED, "a crash"), "b1": BAD}
    result = compare(outcomes, [LIMIT, ALSO_THERE], original=False)
    assert result.unexpected_failures == ["a", "b1", "b[2]"]
    assert result.unexpected_passes == ["b[1]"]
    assert result.unused_patterns == ["c"]


def test_the_original_broker_must_pass_the_tests_of_our_limits():
    result = compare({"b[1]": GOOD, "b[2]": BAD, "c": BAD}, [LIMIT, ALSO_THERE], original=True)
    assert (result.unexpected_failures, result.unexpected_passes) == (["b[2]"], [])


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ('[[failure]]\nkind = "flaky"\nreason = "r"\ntests = ["a"]', "not one of fault, limit"),
        ('[[failure]]\nkind = "limit"\nreason = "r"\ntests = ["a"]', "needs the page"),
        ('[[failure]]\nkind = "fault"\nreason = "r"\ntests = "a"', "needs a list"),
        ('[[failure]]\nkind = "fault"\ntests = ["a"]', "reason"),
        (
            '[[failure]]\nkind = "fault"\nreason = "r"\ntests = ["a"]\nmessage = "("',
            "not a regular",
        ),
        ("[[failures]]", "not failures"),
    ],
)
def test_a_mistake_in_the_file_is_named(tmp_path, text, words):
    (tmp_path / "expected.toml").write_text(text)
    with pytest.raises(ValueError, match=f"expected.toml: .*{words}"):
        expectations.read(tmp_path)


@pytest.mark.parametrize(
    ("results", "expected"),
    [
        ("FAIL: T\nPASS: T/a\nFAIL: T/b", {"T/a": PASSED, "T/b": FAILED}),
        ("FAIL: T\nPASS: T/a", {"T": FAILED, "T/a": PASSED}),
        ("SKIP: T", {"T": SKIPPED}),
        ("PASS: T/a", {"T": FAILED}),
    ],
)
def test_a_go_test_counts_through_its_subtests_unless_it_fails_itself(results, expected):
    output = "".join(f"--- {line} (0.01s)\n" for line in results.splitlines())
    assert {name: each.status for name, each in outcomes_in(output, "T").items()} == expected


@pytest.mark.long
def test_the_outcomes_of_a_real_pytest_run_are_collected(tmp_path):
    (tmp_path / "test_x.py").write_text(
        "import pytest\n"
        "@pytest.fixture\n"
        "def leaky():\n    yield\n    raise OSError('in the teardown')\n"
        "def test_good(): pass\n"
        "def test_bad(): assert 1 == 2\n"
        "def test_leaky(leaky): pass\n"
        "def test_skipped(): pytest.skip()\n"
        "def test_hangs(): raise SystemExit\n"
        "def test_unit(): pass\n"
    )
    job = Job(tmp_path, tmp_path, tmp_path, not_run=as_regex(["v:*hangs"]))
    outcomes = run_pytest(
        job,
        "--disable-plugin-autoload",
        counted="::(?!test_unit)",
        variant="v:",
        directory=tmp_path,
        python=Path(sys.executable),
    )
    assert {test.removeprefix("v:test_x.py::test_"): o.status for test, o in outcomes.items()} == {
        "good": PASSED,
        "bad": FAILED,
        "leaky": FAILED,
        "skipped": SKIPPED,
        "hangs": NOT_RUN,
    }


class Scripted:
    """Stands in for the installation and the runs of a suite, whose score is in a copied folder."""

    def __init__(self, patch, directory):
        self.folder = shutil.copytree(folder_of("grpcurl"), directory / "suite")
        self.job, self.runs = Job(self.folder, directory, directory / "logs"), []
        (self.folder / "score.json").write_text('{"passed": 2}')
        patch.setattr(running, "install", lambda *_, **options: replace(self.job, **options))
        patch.setattr(running, "run", lambda *_: self.runs.pop(0))
        patch.setattr(page, "PAGE", directory / "page.md")
        patch.setattr(page, "render", lambda: "a page")
        for module in command, page:
            patch.setattr(module, "folder_of", lambda _: self.folder)

    @property
    def passed(self):
        return json.loads((self.folder / "score.json").read_text())["passed"]


@pytest.mark.parametrize(
    ("runs", "options", "code", "passed", "words"),
    [
        ([{"a": GOOD, "b": GOOD, "c": GOOD}], [], 0, 3, "3 of 3"),
        ([{"a": GOOD, "b": GOOD, "c": BAD}, {"c": GOOD}], [], 0, 3, "RERUN c"),
        ([{"a": GOOD, "b": GOOD, "c": BAD}, {"c": BAD}], [], 1, 2, "FAILED c: no such command"),
        ([{"a": GOOD, "b": Outcome(SKIPPED)}], [], 1, 2, "Before, 2 tests passed"),
        ([{"a": GOOD}], ["--only=a"], 0, 2, "1 of 1"),
        ([{"a": GOOD}], ["--original"], 0, 2, "1 of 1"),
        ([{}], ["--only=z"], 1, 2, "No test ran"),
    ],
)
def test_only_a_complete_and_clean_run_changes_the_score(
    monkeypatch, tmp_path, capsys, runs, options, code, passed, words
):
    suite = Scripted(monkeypatch, tmp_path)
    suite.runs += runs
    assert command.main(["grpcurl", *options]) == code
    assert words in capsys.readouterr().out
    assert suite.passed == passed


def test_a_misspelt_suite_gets_the_list_of_names(capsys):
    with pytest.raises(SystemExit):
        command.main(["redispy"])
    assert "There is no suite 'redispy'. The suites are: " in capsys.readouterr().err


def test_the_page_shows_the_recorded_score_of_every_suite():
    assert [name for name in names() if not page.recorded_score(name)] == []
    assert page.PAGE.read_text() == page.render(), "Run `python -m tests.outside.page`."
