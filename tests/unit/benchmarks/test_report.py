"""The table of `make bench`, and a run in which something fails."""

import re

import pytest

from benchmarks.__main__ import Results, measure
from benchmarks.peers import nats
from benchmarks.report import Line, table
from benchmarks.suite import SUITE
from benchmarks.summary import percentiles_ms
from benchmarks.system import counted
from benchmarks.workloads import QUICK

FOUND = {"ours": {"x": 3_000.0, "alone": 1_000}, "Kafka": {"x": 750.0, "java": 6_000}}


@pytest.mark.parametrize(
    ("line", "shown"),
    [
        (Line("a", "x", "Kafka", at_least=4), "a|3,000|Kafka|750|4|≥ 4 ×|ok"),
        (Line("a", "x", "Kafka", "java", at_least=1.5), "a|3,000|Kafka|6,000|0.5|≥ 1.5 ×|missed"),
        (Line("a", "x", "ours", "alone", at_most=2), "a|3,000|ours|1,000|3|≤ 2 ×|missed"),
        (Line("a", "x", at_most=3_000), "a|3,000|≤ 3,000|ok"),
        (Line("a", "x", "Kafka"), "a|3,000|Kafka|750|4"),
        (Line("a", "x", "NATS", at_least=4), "a|3,000|NATS|–|–|≥ 4 ×|not measured"),
        (Line("a", "y", at_most=1), "a|–|≤ 1|not measured"),
        (Line("a", "y", "Kafka"), ""),
    ],
)
def test_a_goal_beside_a_peer_is_judged_by_the_ratio_or_not_at_all(line, shown):
    assert re.sub(r"  +", "|", table([(line, FOUND)]).partition("\n")[2]) == shown


def test_percentiles():
    assert percentiles_ms(reversed(range(200))) == {"p50_ms": 100_000, "p99_ms": 198_000}


@pytest.mark.parametrize("read", [9, 11])
def test_lost_or_repeated_records_give_no_figure(read):
    with pytest.raises(RuntimeError, match=f"{read} records were read, 10 were written"):
        counted({"records": read}, 10)


async def test_a_peer_that_can_not_be_had_is_named_once(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(nats, "SERVER", tmp_path / "nats-server")
    results = Results()
    await measure(nats.Nats, SUITE, QUICK, results)
    assert results.failures == ["NATS: its start failed: go is missing; install Go 1.26 or newer"]
    assert not results.figures
