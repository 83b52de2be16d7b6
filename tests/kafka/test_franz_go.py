"""The tests of franz-go's package `kgo`, unchanged, against three nodes."""

import os
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

import pytest

from benchmarks.peers.peer import require
from tests.support.processes.isolated import ISOLATED

HERE = Path(__file__).parent
EXCLUDED = {
    "TestShareGroup": "ShareFetch 2 and the settings of groups, of Kafka 4.2",
    "TestShareGroupETL": "ShareFetch 2 and the settings of groups, of Kafka 4.2",
    "TestShareGroupAckOnClose": "ShareFetch 2 and the settings of groups, of Kafka 4.2",
    "TestShareGroupOffsetsAdmin": "ShareFetch 2 and the settings of groups, of Kafka 4.2",
    "TestConsumeRegexShareSkipsInternal": "ShareFetch 2 and the settings of groups, of Kafka 4.2",
    "TestOAuthAuth": "a broker that accepts unsigned tokens",
    "TestIssueProduceBrokerTooOldFailsRecords": "a broker that does not show Produce 2",
}
"""With what each needs."""
COMPLAINTS = {
    "Test848RegexBrokerResolves": "__consumer_offsets is not assigned",
    "TestConsumeRegex": "is missing __consumer_offsets",
}
"""These fail for a difference of ours, and check all else."""


@pytest.fixture(scope="module")
def suite(tmp_path_factory):
    """Verdicts, and what was logged, by test."""
    require("go", "Go 1.26")
    require("ip", "iproute2")
    directory = tmp_path_factory.mktemp("kgo")
    program, package = directory / "kgo.test", "github.com/twmb/franz-go/pkg/kgo"
    build = ["go", "test", "-c", "-vet=off", "-o", program, package]
    subprocess.run(build, cwd=HERE / "franz-go", check=True)
    where = ["go", "list", "-f", "{{.Dir}}", package]
    source = subprocess.check_output(where, cwd=HERE / "franz-go", text=True).strip()
    flags = ["-test.v", "-test.timeout=20m", "-test.parallel=2"]
    flags.append(f"-test.skip=^({'|'.join(EXCLUDED)})$")
    with (directory / "output").open("w+") as file:
        subprocess.run(
            [*ISOLATED, sys.executable, HERE / "franz_go.py", directory, program, *flags],
            env={"KGO_LOG_LEVEL": "none", "KGO_TEST_RECORDS": "50000", **os.environ},
            cwd=source,
            stdout=file,
            check=False,
        )
        file.seek(0)
        output = file.read()
    assert re.search(r"(?m)^(PASS|FAIL)$", output), f"it did not end: {output[-2_000:]}"
    logs = defaultdict(list)
    for name, text in re.findall(r"(?ms)^=== \w+ +(\S+)$(.*?)(?=^=== |\Z)", output):
        logs[name] += re.findall(r"\w+\.go:\d+: (.*)", text)
    return {name: verdict for verdict, name in re.findall(r"--- (\w+): (\S+)", output)}, logs


def test_all_others_pass(suite):
    verdicts, logs = suite
    others = [name for name in verdicts if name not in COMPLAINTS]
    assert len(others) > 100
    assert {name: logs[name] for name in others if verdicts[name] != "PASS"} == {}


def test_each_chain_of_groups_passes_every_record_on_once(suite):
    """After a refused commit a chain would pass without its checks."""
    verdicts, logs = suite
    chains = {name: logs[name] for name in verdicts if name.startswith("TestGroupETL/")}
    assert [verdicts[name] for name in chains] == ["PASS"] * 6, chains
    assert "skipping validation" not in str(chains)


@pytest.mark.parametrize("name", COMPLAINTS)
def test_one_that_fails_has_no_other_complaint(suite, name):
    _, logs = suite
    complaints = [line for line in logs[name] if "NOT DELETING" not in line]
    assert complaints
    assert [line for line in complaints if COMPLAINTS[name] not in line] == []
