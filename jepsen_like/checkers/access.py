"""Who got in: only who had the right, and all who had it.

Policies follow each other in the order of their numbers. A node may judge a call by any policy from the
last one that it had confirmed when the call began, to the last one that was asked for when it ended. A
restart of the node excuses nothing. Before the first policy nobody has a right.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict

from jepsen_like.checkers.evidence import Evidence, lines
from jepsen_like.checkers.history import Operation, Violation


def unauthorized_calls(evidence: Evidence) -> list[Violation]:
    """A call succeeded by a right that was never granted, or whose revocation the node had confirmed
    before the call began."""
    calls = [(evidence.began(use), use) for use in evidence.uses if use.kind == "ok"]
    return _unexplained(evidence, calls, "unauthorized_calls", "let a call pass without")


def leaked_records(evidence: Evidence) -> list[Violation]:
    """A node delivered a record to a reader who had no right to it at any time since it was sent."""
    deliveries = []
    for delivery in evidence.deliveries:
        log = evidence.log(delivery.partition)
        value = None if log is None else log.at(delivery.offset)
        if value in evidence.by_value:
            deliveries.append((evidence.by_value[value].invoked.index, delivery))
    return _unexplained(evidence, deliveries, "leaked_records", "delivered a record without")


def wrongful_denials(evidence: Evidence) -> list[Violation]:
    """A node refused a caller whose right it had confirmed, and nobody had asked to revoke it."""
    calls = [(evidence.began(use), use) for use in evidence.uses if use.kind == "fail"]
    return _unexplained(evidence, calls, "wrongful_denials", "refused a call despite")


def _unexplained(
    evidence: Evidence, calls: list[tuple[int, Operation]], checker: str, did: str
) -> list[Violation]:
    """Of calls, each with the index at which it began, those that no possible policy explains."""
    policies = [o for o in evidence.history if o.what == "policy"]
    rights = {policy.number: policy.value.split() for policy in policies}
    confirmations = defaultdict(list)
    for operation in evidence.history:
        if operation.what == "confirm":
            confirmations[operation.node].append(operation)
    violations = []
    for began, ended in calls:
        first = _number_before(confirmations[ended.node], began)
        last = _number_before(policies, ended.index)
        possible = (ended.value in rights.get(number, ()) for number in range(first, last + 1))
        if (ended.kind == "ok") not in possible:
            message = (
                f"node {ended.node} {did} the right {ended.value} (policies {first} to {last},"
                f" operation {ended.op} of {ended.process} at {ended.time_ms:.0f} ms) {ended.error}"
            )
            violations.append(Violation(checker, message.rstrip(), lines(ended)))
    return violations


def _number_before(operations: list[Operation], index: int) -> int:
    place = bisect_left(operations, index, key=lambda operation: operation.index)
    return operations[place - 1].number if place else 0
