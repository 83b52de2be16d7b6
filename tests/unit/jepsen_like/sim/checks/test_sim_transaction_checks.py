"""The checks of transactions accept each legal history, and name each illegal one."""

import pytest

from jepsen_like.sim.checks.transactions import (
    Evidence,
    Outcome,
    Read,
    Transaction,
    Write,
    violations,
)

SOURCE, TARGET, TABLE = ("source", 0), ("target", 0), ("table", 0)


def written(outcome=Outcome.COMMITTED):
    """One transaction has a record in the source and one in the table."""
    transaction = Transaction("t", outcome, commit_sent_s=1.0)
    a, b = Write(transaction, SOURCE, offset=0), Write(transaction, TABLE, b"k", offset=0)
    return Evidence({"a": a, "b": b})


def read(place, *records, at_s=2.0, end=1):
    return Read("reader", at_s, place, 0, end, records)


def kinds(evidence):
    return [each.partition(":")[0] for each in violations(evidence)]


@pytest.mark.parametrize(
    ("outcome", "reads", "expected"),
    [
        (Outcome.COMMITTED, [read(SOURCE, (0, "a")), read(TABLE, (0, "b"))], []),
        (Outcome.COMMITTED, [read(SOURCE, (0, "a")), read(TABLE, end=0)], []),
        (Outcome.UNKNOWN, [read(SOURCE), read(TABLE)], []),
        (Outcome.UNKNOWN, [read(SOURCE, (0, "a")), read(TABLE)], ["torn transaction"]),
        (Outcome.COMMITTED, [read(SOURCE)], ["torn transaction"]),
        (Outcome.NOT_COMMITTED, [read(SOURCE, (0, "a"))], ["aborted read"]),
        (Outcome.REFUSED, [read(SOURCE, (0, "a"))], ["aborted read"]),
        (Outcome.COMMITTED, [read(SOURCE, (0, "a"), at_s=0.5)], ["open read"]),
        (Outcome.COMMITTED, [read(SOURCE, (0, "a"), (1, "a"), end=2)], ["wrong offset"]),
        (Outcome.COMMITTED, [read(TARGET, (0, "a"))], ["phantom read"]),
    ],
)
def test_reads_are_judged_by_the_outcome(outcome, reads, expected):
    evidence = written(outcome)
    evidence.reads = reads
    assert kinds(evidence) == expected


@pytest.mark.parametrize(
    ("reads", "expected"),
    [
        ([read(TABLE, (0, "b"))], []),
        ([], ["torn transaction"]),
        ([read(TABLE, (0, "b")), read(TABLE)], ["torn transaction"]),
        ([read(TABLE, (0, "b"), (1, "b"), end=2)], ["wrong offset"]),
    ],
)
def test_a_record_without_an_acknowledged_offset_is_judged_by_its_readers(reads, expected):
    evidence = written()
    evidence.writes["b"].offset = None
    evidence.reads, evidence.finals = reads, [read(SOURCE, (0, "a"))]
    assert kinds(evidence) == expected


@pytest.mark.parametrize(
    ("trimmed", "skips", "expected"),
    [(1, True, []), (1, False, ["torn transaction"]), (0, True, ["records deleted"])],
)
def test_only_a_trim_excuses_a_missing_record(trimmed, skips, expected):
    evidence = written()
    evidence.deletable_below[SOURCE] = trimmed
    evidence.reads = [read(SOURCE)._replace(skips_deleted=skips)]
    evidence.finals = [read(SOURCE)._replace(first=1)]
    assert kinds(evidence) == expected


def test_a_run_without_final_reads_does_not_mistake_a_trim_for_a_torn_transaction():
    evidence = written()
    evidence.reads = [read(SOURCE)._replace(skips_deleted=True)]
    assert kinds(evidence) == ["torn transaction"]
    evidence.deletable_below[SOURCE] = 1
    assert kinds(evidence) == []


def test_a_transaction_that_an_operator_has_aborted_must_not_count():
    evidence = written()
    evidence.writes["a"].transaction.is_aborted_by_operator = True
    assert kinds(evidence) == ["ignored abort"]


def test_a_replica_that_ends_early_has_lost_a_record():
    evidence = written()
    evidence.finals = [read(SOURCE, end=0)]
    assert kinds(evidence) == ["torn transaction"]


@pytest.mark.parametrize(
    ("later", "expected"), [(Outcome.COMMITTED, []), (Outcome.NOT_COMMITTED, ["torn transaction"])]
)
def test_only_a_record_that_counts_replaces_another(later, expected):
    evidence = written()
    evidence.writes["c"] = Write(Transaction("u", later), TABLE, b"k", offset=1)
    evidence.reads = [read(TABLE)]
    assert kinds(evidence) == expected


@pytest.mark.parametrize(
    ("copies", "group_offset", "expected"),
    [
        (1, 1, []),
        (0, 0, ["lost by the pipeline"]),
        (2, 1, ["doubled by the pipeline"]),
        (1, 0, ["offsets and records disagree"]),
    ],
)
def test_a_pipeline_copies_each_record_once(copies, group_offset, expected):
    evidence = written()
    for number in range(copies):
        transaction = Transaction("copy", Outcome.COMMITTED, 1.0, (SOURCE, 1))
        evidence.writes[f"copy{number}"] = Write(transaction, TARGET, copy_of="a", offset=number)
    evidence.group_offsets[SOURCE] = group_offset
    assert kinds(evidence) == expected
