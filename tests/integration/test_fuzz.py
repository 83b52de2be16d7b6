"""The quick run of each fuzz target, and that the fuzzer finds what is planted in a decoder."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from contract.pages.kafka_apis import message_classes
from jepsen_like.fuzz.__main__ import TARGETS

PLANTED = """
import os, sys, time
from jepsen_like.fuzz import runner, scram as exchanges
from streamlog.model.access import scram

parse, kept = scram._parse_message, []

def planted(form, message, name):
    if len(message) > scram.MESSAGE_BYTES_MAX:
        {defect}
    return parse(form, message, name)

scram._parse_message, runner.FAILURES_MAX, runner.GROWTH_MIB_MAX = planted, 1, 4
target = runner.Target("scram", exchanges.prepare, 100, cpu_s_max={cpu_s}, memory_mib_max=32)
seed, inputs = map(int, sys.argv[1:])
runner.run(target, range(seed, seed + inputs), float("inf"))
"""


def python(*arguments: str) -> subprocess.CompletedProcess[str]:
    """In a process of its own: the fuzzer forks, and pytest's has threads."""
    command, root = [sys.executable, *arguments], Path(__file__).parents[2]
    return subprocess.run(command, cwd=root, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("target", [each.name for each in TARGETS])
def test_the_quick_run_finds_nothing(target: str) -> None:
    """And a good share of its inputs gets past all checks, as a good share does not."""
    done = python("-m", "jepsen_like.fuzz", "--target", target)
    assert done.returncode == 0, done.stdout + done.stderr
    accepted, refused = (
        sum(map(int, re.findall(rf"{outcome}.*: (\d+)", done.stdout.replace(",", ""))))
        for outcome in ("accepted", "refused")
    )
    assert 0.05 < accepted / (accepted + refused) < 0.95, done.stdout
    for kind in message_classes("Request") if target == "kafka-requests" else ():
        assert f" {kind.__name__.removesuffix('Request')} accepted" in done.stdout


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("defect", "kind", "words"),
    [
        ("raise IndexError", "failure", "IndexError"),
        ("os.abort()", "crash (SIGABRT)", "in planted"),
        ("sum(range(1 << 60))", "hang", "in planted"),
        ("time.sleep(600)", "hang", "in planted"),
        ("b'x' * (48 << 20)", "failure", "MiB were in use"),
        ("kept.extend([] for _ in range(20_000)); runner.GROWTH_MIB_MAX = 99", "leak", "retained"),
        ("kept.append(b'x' * (3 << 20))", "leak", "retained"),
    ],
)
def test_planted_defects_are_found_and_replayed(defect: str, kind: str, words: str) -> None:
    """The seeds that a failure names fail in the same way."""
    program = PLANTED.format(defect=defect, cpu_s=0.3 if kind == "hang" else 60)
    found = python("-c", program, "0", "2000")
    assert found.stdout.startswith(f"{kind}: python -m jepsen_like.fuzz --target scram --seed")
    assert words in found.stderr
    assert python("-c", program, *re.findall(r"\d+", found.stdout)).stdout == found.stdout
