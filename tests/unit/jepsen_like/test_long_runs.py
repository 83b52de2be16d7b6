"""The result files keep only the latest run of each kind."""

from pathlib import Path

from jepsen_like.long_runs import record_run


def test_a_run_replaces_only_the_previous_run_of_its_kind(tmp_path: Path) -> None:
    """Kinds whose names begin alike are separate kinds."""
    path = tmp_path / "results" / "fuzz.txt"
    record_run(path, "kafka", "aaa", "1 failed")
    record_run(path, "kafka-requests", "bbb", "kafka: 0 failed")
    record_run(path, "kafka", "ccc", "0 failed")
    without_dates = [line.partition(" ")[2] for line in path.read_text().splitlines()]
    assert without_dates == ["bbb kafka-requests: kafka: 0 failed", "ccc kafka: 0 failed"]
