"""The tables and the JSON file of `make bench`."""

import json
import re

import pytest

from benchmarks.report import Goal, Line, Results
from benchmarks.summary import percentiles_ms
from benchmarks.system import counted


def results():
    rounds = {"ours": (3_300, 1_500, 3_000), "Kafka": (750, 780, 735), "NATS": (6_000,) * 3}
    figures = {side: [{"x": float(each)} for each in values] for side, values in rounds.items()}
    return Results("ours", 3, {"both": figures, "alone": {"ours": figures["ours"]}})


def cells(lines):
    return [re.sub(r"  +(?![ ±])", "|", line).replace("  ", " ") for line in lines if line]


def test_a_table_has_each_median_with_its_spread_and_the_ratios():
    rows = [("both", Line("a", "x")), ("alone", Line("b", "x")), ("both", Line("c", "absent"))]
    assert cells(results().table("Title", rows)) == [
        "Title|ours|Kafka|ratio|NATS|ratio",
        "a|3,000 ±50%|750 ±4%|4|6,000 ±0%|0.5",
        "b|3,000 ±50%|–|–|–|–",
    ]


def test_a_table_has_no_ratio_where_the_spread_exceeds_the_difference():
    noisy = Results("ours", 3)
    noisy.figures["both"] = {"ours": [{"x": x} for x in (6, 7, 30)], "Kafka": [{"x": 5}] * 3}
    assert cells(noisy.table("Title", [("both", Line("a", "x"))]))[1].endswith("|unclear")


@pytest.mark.parametrize(
    ("goal", "shown"),
    [
        (Goal("Kafka", at_least=1.9), "a|Kafka|4|≥ 1.9|ok"),
        (Goal("Kafka", at_least=2), "a|Kafka|4|≥ 2|unclear"),
        (Goal("Kafka", at_least=4.4), "a|Kafka|4|≥ 4.4|unclear"),
        (Goal("NATS", at_least=1.5), "a|NATS|0.5|≥ 1.5|missed"),
        (Goal("Kafka", at_most=1.9), "a|Kafka|4|≤ 1.9|missed"),
        (Goal(at_most=3_300), "a|3,000|≤ 3,300|ok"),
        (Goal(at_most=3_000), "a|3,000|≤ 3,000|unclear"),
        (Goal("RabbitMQ", at_least=4), "a|RabbitMQ|–|≥ 4|not measured"),
    ],
)
def test_a_goal_is_reached_or_missed_only_if_all_rounds_agree(goal, shown):
    assert cells(results().goals([("both", Line("a", "x", [goal]))]))[1:] == [shown]


def test_the_json_file_has_every_round():
    saved = json.loads(results().to_json({"quick": True}))
    assert (saved["quick"], saved["rounds"]) == (True, 3)
    assert saved["workloads"]["both"]["Kafka"] == {"x": {"median": 750, "rounds": [750, 780, 735]}}


def test_percentiles():
    assert percentiles_ms(reversed(range(200))) == {"p50_ms": 100_000, "p99_ms": 198_000}


@pytest.mark.parametrize("read", [9, 11])
def test_lost_or_repeated_records_give_no_figure(read):
    with pytest.raises(RuntimeError, match=f"{read} records were read, 10 were written"):
        counted({"records": read}, 10)
