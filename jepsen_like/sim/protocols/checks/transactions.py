"""This module checks that a transaction, or a batch of Service Bus, counts completely or not at all.

A transaction *counts* if its commit was confirmed, or if anybody has seen one of its results.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import permutations
from math import inf

from jepsen_like.sim.messaging.evidence import LOG
from jepsen_like.sim.protocols.evidence import LIST, ORDERS, WORKERS, Evidence, Transaction


def missing(evidence: Evidence) -> Iterator[str]:
    """Find the results that have not come out of their queues, and the inputs without any."""
    arrivals, processed = _arrivals(evidence), set[tuple[str, int]]()
    for each in _counting(evidence, arrivals):
        for result in each.results:
            if result.address not in (LIST, LOG) and result.number not in arrivals:
                yield f"torn transaction: {result} is missing, although {each} counts"
        if each.input:
            processed.add((each.input.source, each.input.message))
    for source, number in evidence.copies():
        if source in (ORDERS, WORKERS) and (source, number) not in processed:
            yield f"not processed: no transaction with message {number} of {source} counts"


def violations(evidence: Evidence) -> Iterator[str]:
    """Run the checks that need not wait for any message."""
    arrivals, by_input = _arrivals(evidence), dict[tuple[str, int], list[Transaction]]()
    for each in _counting(evidence, arrivals):
        if each.asked == inf or each.answer == "refused":
            yield f"counts without a commit: {each}"
        elif _first_seen(each, arrivals) < each.asked:
            yield f"seen before its commit: {each}"
        if each.input:
            by_input.setdefault((each.input.source, each.input.message), []).append(each)
        for result in each.results if evidence.logged is not None else ():
            if result.address != LIST and result.number not in arrivals:
                yield f"torn transaction: {result} is missing, although {each} counts"
    for (source, _), counting in by_input.items():
        if source == ORDERS and len(counting) > 1:
            yield f"processed twice: {counting}"
        # A second XACK does not keep its transaction from committing, but it must answer 0.
        for one, other in permutations(counting, 2):
            is_earlier = one.found_pending or _first_seen(one, arrivals) < other.asked
            if other.found_pending and is_earlier:
                yield f"XACK did not count: {other} found the entry pending after {one}"


def _arrivals(evidence: Evidence) -> dict[int, float]:
    """Return when each message was first seen. The topic is read only at the end."""
    arrivals: dict[int, float] = dict.fromkeys(evidence.logged or (), inf)
    return arrivals | {each.message: each.arrived for each in reversed(evidence.deliveries)}


def _first_seen(transaction: Transaction, arrivals: dict[int, float]) -> float:
    return min(arrivals.get(each.number, inf) for each in transaction.results)


def _counting(evidence: Evidence, arrivals: dict[int, float]) -> Iterator[Transaction]:
    for each in evidence.transactions:
        if each.answer == "committed" or any(r.number in arrivals for r in each.results):
            yield each
