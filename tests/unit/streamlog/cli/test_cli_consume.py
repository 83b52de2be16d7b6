"""`consume` checks the start of a group, and prints notes about its partitions."""

import sys
from datetime import timedelta
from typing import Any

import pytest

from streamlog.cli.records.consume import note_assignment_change, note_deleted_records
from streamlog.cli.records.positions import group_reset_policy, parse_position_range
from streamlog.client import PositionReset, TopicPartition
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

PAIR, OTHER = TopicPartition("t", 0), TopicPartition("t", 1)


def test_records_that_were_deleted_are_told(capsys: pytest.CaptureFixture[str]) -> None:
    """With the range."""
    note_deleted_records(PositionReset("t", 3, 10, 20, "below_start"))
    assert capsys.readouterr().err == (
        "note: t/3 now begins at offset 20; the records from offset 10 up to there were deleted"
        " before they could be read\n"
    )


def test_where_a_group_begins() -> None:
    """Places that make sense for partitions that have no position yet."""
    assert group_reset_policy(parse_position_range("--from", "start")) == "earliest"
    assert group_reset_policy(parse_position_range("--from", "end")) == "latest"
    ago = group_reset_policy(parse_position_range("--from", "@-1h"))
    assert isinstance(ago, timedelta)
    assert timedelta(hours=1) <= ago < timedelta(hours=2)
    for text in ("5", "-5", "start:end", "@2999-01-01", "@-2h:@-1h"):
        with pytest.raises(CommandFailed) as caught:
            group_reset_policy(parse_position_range("--from", text))
        assert caught.value.exit_code == EXIT_USAGE


def test_only_a_terminal_is_told_of_partitions(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Scripts read errors there."""
    told: Any = sys.stderr
    note_assignment_change("reads", [PAIR])
    assert capsys.readouterr().err == ""
    monkeypatch.setattr(told, "isatty", lambda: True)
    note_assignment_change("reads", [OTHER, PAIR])
    note_assignment_change("reads", [])
    assert capsys.readouterr().err == "note: this member reads t:0,1\n"
