"""The checkers are pure functions that look for violations in a recorded history.

A history is a list of `history.Operation`, and is stored as JSON lines. `check` runs all checkers
on a history and returns the violations. `python -m jepsen_like.checkers` does the same for a file.
The names and definitions follow Jepsen's test of Kafka (jepsen-io/jepsen, `jepsen.tests.kafka`).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from jepsen_like.checkers.access import leaked_records, unauthorized_calls, wrongful_denials
from jepsen_like.checkers.evidence import Evidence
from jepsen_like.checkers.history import Operation, Violation
from jepsen_like.checkers.ownership import late_ownership, overlapping_ownership, stale_commits
from jepsen_like.checkers.polls import (
    external_nonmonotonic_polls,
    external_poll_skips,
    internal_nonmonotonic_polls,
    internal_poll_skips,
)
from jepsen_like.checkers.positions import lost_commits, unhandled_positions
from jepsen_like.checkers.reads import (
    aborted_reads,
    inconsistent_offsets,
    phantom_reads,
    precommitted_reads,
)
from jepsen_like.checkers.replicas import divergent_replicas
from jepsen_like.checkers.sends import external_nonmonotonic_sends, internal_nonmonotonic_sends
from jepsen_like.checkers.writes import duplicates, lost_writes, unseen_writes


@dataclass(frozen=True, slots=True)
class Checker:
    """A checker looks for one kind of violation, and counts what it examined."""

    find: Callable[[Evidence], list[Violation]]
    subject: str
    """The report's name for the things that the checker examines."""
    count: Callable[[Evidence], int]
    """Counts those things in a history. A count of 0 means that nothing was checked."""
    of: str = "logs"
    """The checker's area: "logs", "groups" (consumer groups) or "access"."""

    @property
    def name(self) -> str:
        """The checker's name, which its violations also carry."""
        return self.find.__name__


def _acknowledged(evidence: Evidence) -> int:
    return len(evidence.acknowledged)


def _records_read(evidence: Evidence) -> int:
    return sum(len(read.records) for read in evidence.reads)


def _records_polled(evidence: Evidence) -> int:
    return sum(len(poll.records) for poll in evidence.polls)


def _idempotent(evidence: Evidence) -> int:
    return sum(send.invoked.idempotent for send in evidence.sends)


def _grants(evidence: Evidence) -> int:
    return sum(len(share.grants) for share in evidence.shares)


def _commits(evidence: Evidence) -> int:
    return sum(len(share.acknowledged) for share in evidence.shares)


def _positions(evidence: Evidence) -> int:
    return _grants(evidence) + sum(len(share.reads) for share in evidence.shares)


def _settles(evidence: Evidence) -> int:
    return sum(len(share.settles) for share in evidence.shares)


def _admitted(evidence: Evidence) -> int:
    return sum(use.kind == "ok" for use in evidence.uses)


def _refused(evidence: Evidence) -> int:
    return sum(use.kind == "fail" for use in evidence.uses)


CHECKERS: tuple[Checker, ...] = (
    Checker(lost_writes, "acknowledged sends", _acknowledged),
    Checker(unseen_writes, "acknowledged sends", _acknowledged),
    Checker(duplicates, "idempotent sends", _idempotent),
    Checker(inconsistent_offsets, "records read", _records_read),
    Checker(aborted_reads, "records read", _records_read),
    Checker(phantom_reads, "records read", _records_read),
    Checker(precommitted_reads, "records read", _records_read),
    Checker(internal_poll_skips, "records polled", _records_polled),
    Checker(external_poll_skips, "polls", lambda evidence: len(evidence.polls)),
    Checker(internal_nonmonotonic_polls, "records read", _records_read),
    Checker(external_nonmonotonic_polls, "polls", lambda evidence: len(evidence.polls)),
    Checker(internal_nonmonotonic_sends, "idempotent sends", _idempotent),
    Checker(external_nonmonotonic_sends, "acknowledged sends", _acknowledged),
    Checker(divergent_replicas, "replicas", lambda evidence: len(evidence.replicas)),
    Checker(overlapping_ownership, "grants to members", _grants, of="groups"),
    Checker(stale_commits, "commits of members", _commits, of="groups"),
    Checker(lost_commits, "positions read", _positions, of="groups"),
    Checker(unhandled_positions, "positions read", _positions, of="groups"),
    Checker(late_ownership, "partitions of groups", _settles, of="groups"),
    Checker(unauthorized_calls, "calls let in", _admitted, of="access"),
    Checker(leaked_records, "deliveries", lambda evidence: len(evidence.deliveries), of="access"),
    Checker(wrongful_denials, "calls refused", _refused, of="access"),
)


def check(history: Sequence[Operation]) -> list[Violation]:
    """Run all checkers on a history, and return their violations."""
    evidence = Evidence(history)
    return [violation for checker in CHECKERS for violation in checker.find(evidence)]
