"""The checks of compaction accept each legal removal, and name each illegal one."""

from dataclasses import replace

import pytest

from jepsen_like.sim.checks.compaction import (
    Erased,
    Evidence,
    Policy,
    Read,
    Stored,
    Trim,
    violations,
)

LOG = [
    Stored(0, b"kept", "old", 0),
    Stored(1, b"deleted", "value", 0),
    Stored(2, b"kept", "new", 0),
    Stored(3, b"deleted", None, 0),
    Stored(4, b"single", "only", 0),
]
"""The record at offset n is sent and committed at second n."""
COMPACT = Policy(compacts_from_s=0, delete_retention_s=10)


def read(*offsets, at=100.0, first=0, end=5, replay=None, is_current=True):
    records = tuple(LOG[offset] for offset in offsets)
    return Read(replay or f"at {at}", at, at + 0.1, first, end, records, is_current)


def kinds(*reads, policy=COMPACT, log=LOG, **more):
    times = {record.offset: float(record.offset) for record in log}
    evidence = Evidence(log, times, times, reads=list(reads), **more)
    return sorted({found.partition(":")[0] for found in violations(evidence, policy)})


@pytest.mark.parametrize("offsets", [(0, 1, 2, 3, 4), (1, 2, 3, 4), (2, 3, 4), (2, 4)])
def test_every_stage_of_a_compaction_is_accepted(offsets):
    assert kinds(read(*offsets), finals=[read(2, 4, at=200)], is_fully_compacted=True) == []


def test_an_acknowledgement_must_name_the_committed_record():
    assert kinds(acknowledged=[(2, b"kept", "new"), (3, b"deleted", None)]) == []
    assert kinds(acknowledged=[(2, b"kept", "old")]) == ["wrong acknowledgement"]
    assert kinds(acknowledged=[(5, b"kept", "new")]) == ["wrong acknowledgement"]


def test_a_value_is_stored_once():
    assert kinds(log=[*LOG, LOG[3]._replace(offset=5)]) == []
    assert kinds(log=[*LOG, LOG[4]._replace(offset=5)]) == ["stored twice"]


@pytest.mark.parametrize(
    "change", [{"key": b"k"}, {"value": None}, {"timestamp_ms": 1}, {"headers": (("h", b""),)}]
)
def test_a_record_is_read_as_it_was_committed(change):
    assert kinds(read()._replace(records=(LOG[2], LOG[4]._replace(**change)))) == ["altered"]


@pytest.mark.parametrize("wrong", [read(4, 2), read(2, 2, 4), read(2, 4, end=4)])
def test_records_are_read_in_order(wrong):
    assert kinds(wrong) == ["out of order"]


def test_the_latest_record_of_a_key_is_never_missing():
    assert kinds(read(2)) == ["latest record lost"]
    assert kinds(read(1, at=1.5, end=2)) == ["latest record lost"]
    assert kinds(read(1, at=2.5, end=2)) == []


@pytest.mark.parametrize(
    "setting", [{"min_lag_s": 101}, {"compacts_from_s": 101}, {"delete_retention_s": 98}]
)
def test_nothing_is_removed_before_the_settings_allow_it(setting):
    policy = replace(COMPACT, **setting)
    assert kinds(read(2, 4), policy=policy) == ["removed too early"]
    assert kinds(read(2, 4, at=105), policy=policy) == []


@pytest.mark.parametrize("clocks", [{"drift": 0.03}, {"clocks_jump": True}])
def test_ages_allow_for_wrong_clocks(clocks):
    assert kinds(read(2, 4), policy=replace(COMPACT, min_lag_s=101, **clocks)) == []


def test_the_start_moves_only_by_a_trim_or_by_retention():
    finals, deletes = [read(4, first=3, at=200)], replace(COMPACT, deletes_from_s=0)
    assert kinds(finals=finals) == ["outside the log"]
    assert kinds(finals=finals, trims=[Trim(2, 50)]) == ["outside the log"]
    assert kinds(finals=finals, trims=[Trim(3, 50)]) == []
    assert kinds(finals=finals, policy=replace(deletes, retention_s=199)) == ["outside the log"]
    assert kinds(finals=finals, policy=replace(deletes, retention_s=190)) == []
    assert kinds(finals=finals, policy=replace(COMPACT, retention_s=1)) == ["outside the log"]
    assert kinds(finals=[read(2, end=4)]) == ["outside the log"]


def test_retention_explains_no_hole_above_the_start():
    policy = replace(COMPACT, deletes_from_s=0, retention_s=1)
    assert kinds(read(2), finals=[read(2, 4, at=200)], policy=policy) == ["latest record lost"]


def test_a_trimmed_record_is_not_served_after_the_trim_was_confirmed():
    assert kinds(read(2, 4), trims=[Trim(3, 50, 60)]) == ["trimmed record served"]
    assert kinds(read(2, 4), trims=[Trim(2, 50, 60), Trim(3, 50)]) == []
    assert kinds(read(2, 4, is_current=False), trims=[Trim(3, 50, 60)]) == []


def test_an_erased_key_may_go_once_ordered_and_must_be_gone_once_done():
    assert kinds(read(2), erasures=[Erased(b"single", 5, 50)]) == []
    assert kinds(read(2), erasures=[Erased(b"single", 4, 50)]) == ["latest record lost"]
    assert kinds(read(2), erasures=[Erased(b"single", 5, 150)]) == ["latest record lost"]
    assert kinds(read(2, 4), erasures=[Erased(b"single", 5, 50)]) == []
    assert kinds(read(2, 4), erasures=[Erased(b"single", 5, 50, 60)]) == ["erased key came back"]
    assert kinds(finals=[read(2, 4)], erasures=[Erased(b"single", 5, 50)]) == ["not cleaned"]


def test_a_value_is_not_served_after_its_tombstone_was_removed():
    assert kinds(read(2, 4), read(1, at=101, end=2)) == ["deleted key came back"]
    assert kinds(read(2, 4), read(1, at=99, end=2)) == []
    assert kinds(read(2, 4), read(1, at=101, end=2, is_current=False)) == []


def test_a_reader_that_is_fast_enough_gets_the_tombstone_of_its_value():
    value = read(1, end=2, replay="one")
    assert kinds(value, read(2, 4, first=2, at=109, replay="one")) == ["missed tombstone"]
    assert kinds(value, read(2, 4, first=2, at=111, replay="one")) == []
    assert kinds(value, read(2, 4, first=2, at=109, replay="other")) == []
    assert kinds(value, read(2, 3, 4, first=2, at=109, replay="one")) == []


def test_no_response_has_a_value_without_its_tombstone_whatever_the_clocks_say():
    policy = replace(COMPACT, clocks_jump=True)
    assert kinds(read(1, 2, 4), policy=policy) == ["missed tombstone"]


def test_replicas_end_equal_and_clean():
    assert kinds(finals=[read(2, 4), read(2, 3, 4)]) == ["replicas differ"]
    assert kinds(finals=[read(2, 3, 4)]) == []
    assert kinds(finals=[read(2, 3, 4)], is_fully_compacted=True) == ["not cleaned"]
    assert kinds(finals=[read(0, 2, 4)], is_fully_compacted=True) == ["not cleaned"]
