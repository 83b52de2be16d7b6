"""These checkers verify that nodes admit exactly the callers who have permission.

Policies follow each other in the order of their numbers. For a given call, a node may apply any
policy between the last one that it had confirmed when the call began and the last one that was
requested when the call ended. That also holds across a restart of the node. Before the first
policy, nobody has any permission.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict

from jepsen_like.checkers.evidence import Evidence, lines
from jepsen_like.checkers.history import Operation, Violation


def unauthorized_calls(evidence: Evidence) -> list[Violation]:
    """Find calls that succeeded without permission.

    Either the permission was never granted, or the node had confirmed its revocation before the
    call began.
    """
    calls = [(evidence.began(use), use) for use in evidence.uses if use.kind == "ok"]
    return _unexplained(evidence, calls, "unauthorized_calls", "let a call pass without")


def leaked_records(evidence: Evidence) -> list[Violation]:
    """Find records delivered to a reader who had no permission at any time since they were sent."""
    deliveries = []
    for delivery in evidence.deliveries:
        log = evidence.log(delivery.partition)
        value = None if log is None else log.at(delivery.offset)
        if value in evidence.by_value:
            deliveries.append((evidence.by_value[value].invoked.index, delivery))
    return _unexplained(evidence, deliveries, "leaked_records", "delivered a record without")


def wrongful_denials(evidence: Evidence) -> list[Violation]:
    """Find calls that a node refused despite a confirmed permission that nobody asked to revoke."""
    calls = [(evidence.began(use), use) for use in evidence.uses if use.kind == "fail"]
    return _unexplained(evidence, calls, "wrongful_denials", "refused a call despite")


def _unexplained(
    evidence: Evidence, calls: list[tuple[int, Operation]], checker: str, did: str
) -> list[Violation]:
    """Return a violation for each call whose outcome no possible policy explains.

    Each call is given with the index in the history at which it began.
    """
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
