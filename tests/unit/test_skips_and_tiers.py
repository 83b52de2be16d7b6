"""CI fails on a skipped test, and each test belongs to exactly one tier."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.skips import ALLOWED
from tests.support.tiers import PART_COUNT, part_of

ROOT = Path(__file__).parents[2]
SKIPPING = f"""
import pytest

@pytest.fixture
def download():
    pytest.skip("no package index")

def test_failed_download(download): ...

@pytest.mark.skipif(True, reason="no compiler")
def test_missing_tool(): ...

def test_listed():
    pytest.skip({next(iter(ALLOWED))!r})
"""
MARKED = """
import pytest
from tests.support.tiers import tiered

def test_plain(): ...

@pytest.mark.skipif(False, reason="a tool may be missing")
def test_optional(): ...

@pytest.mark.parametrize("seed", tiered(range(3), quick=1, ci=2))
def test_seeds(seed): ...
"""


def run_pytest(folder, *arguments, **variables):
    environment = {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", **variables}
    command = [sys.executable, "-m", "pytest", "-q", f"--rootdir={folder}", "-c", os.devnull]
    return subprocess.run(
        [*command, *arguments],
        cwd=folder,
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.long
@pytest.mark.parametrize(
    ("forbid", "code", "summary"), [("", 0, "4 skipped"), ("1", 1, "1 skipped, 3 errors")]
)
def test_only_listed_skips_pass_in_ci(tmp_path, forbid, code, summary):
    (tmp_path / "test_skipping.py").write_text(SKIPPING)
    (tmp_path / "test_module.py").write_text("import pytest\npytest.importorskip('absent')\n")
    options = "-p", "tests.support.skips", "--continue-on-collection-errors"
    done = run_pytest(tmp_path, *options, FORBID_SKIPS=forbid)
    assert done.returncode == code, done.stdout
    assert summary in done.stdout


@pytest.mark.long
@pytest.mark.parametrize(
    ("selection", "expected"),
    [
        ("not long and not exhaustive", "unit:plain unit:seeds[0] queues:seeds[0]"),
        (
            "long and not exhaustive",
            "unit:optional unit:seeds[1] queues:plain queues:optional queues:seeds[1]",
        ),
        (
            "exhaustive",
            """unit:seeds[2] queues:seeds[2] kafka:plain kafka:optional
            kafka:seeds[0] kafka:seeds[1] kafka:seeds[2]""",
        ),
    ],
)
def test_folders_and_marks_decide_the_tier(tmp_path, selection, expected):
    (tmp_path / "conftest.py").write_text(
        "from tests.support.tiers import assign_tier\n"
        "def pytest_itemcollected(item): assign_tier(item)\n"
    )
    for folder in ("unit", "queues", "kafka"):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / f"test_{folder}.py").write_text(MARKED)
    lines = run_pytest(tmp_path, "--collect-only", "-m", selection).stdout.splitlines()
    found = [re.sub(r"/.*::test_", ":", line) for line in lines if re.match(r"\w+/.*::", line)]
    assert sorted(found) == sorted(expected.split())


def test_a_target_runs_each_folder_of_tests(pytestconfig):
    folders = {path.relative_to(ROOT).parts[1] for path in ROOT.glob("tests/*/**/test_*.py")}
    makefile, by_default = (ROOT / "Makefile").read_text(), pytestconfig.getini("testpaths")
    paths = [f"tests/{folder}" for folder in folders]
    assert [path for path in paths if path not in by_default and path not in makefile] == []


@pytest.mark.long
def test_each_test_is_in_exactly_one_part():
    def collect(*options):
        path = "tests/integration/test_planted_bugs.py"
        command = [sys.executable, "-m", "pytest", "--collect-only", "-m", "exhaustive", path]
        done = subprocess.run([*command, *options], cwd=ROOT, capture_output=True, check=True)
        return [line for line in done.stdout.decode().splitlines() if line.startswith(path)]

    whole = collect()
    assert {part_of(test_id) for test_id in whole} == set(range(PART_COUNT))
    assert collect("--part=0") == [test_id for test_id in whole if part_of(test_id) == 0]


def test_the_parts_together_run_every_suite_of_the_exhaustive_tier():
    makefile = (ROOT / "Makefile").read_text()
    suites_by_part = dict(re.findall(r"(?m)^SUITES_(\d+) := (.*)$", makefile))
    assert list(suites_by_part) == [str(part) for part in range(PART_COUNT)]
    assert f"% {PART_COUNT}))" in (ROOT / ".ci/run").read_text()
    targets = " ".join(suites_by_part.values()).split()
    folders = {
        path.relative_to(ROOT).parts[1]
        for path in ROOT.glob("tests/*/**/test_*.py")
        if re.search(r"mark\.exhaustive|tiered\(", path.read_text())
    }
    dealt_by_name = {"integration", "queues", "compatibility", "properties", "unit", "architecture"}
    for folder in (folders | {"clients", "kafka"}) - dealt_by_name:
        assert f"test-{folder}" in targets or f"exhaustive-{folder}" in targets
