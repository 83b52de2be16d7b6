"""This module checks that the entries of a Redis stream keep their ids, and stay pending until XACK."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise

from jepsen_like.sim.protocols.evidence import Delivery, Evidence, PendingList


def violations(evidence: Evidence) -> Iterator[str]:
    """Run all checks. They hold at any moment."""
    yield from _wrong_ids(evidence)
    for (source, _), copies in evidence.copies().items():
        for listed in evidence.pending:
            if listed.group == source:
                yield from _wrongly_listed(evidence, listed, copies)


def _wrong_ids(evidence: Evidence) -> Iterator[str]:
    entries = evidence.entries or []
    for (earlier, _), (later, _) in pairwise(entries):
        if [*map(int, earlier.split("-"))] >= [*map(int, later.split("-"))]:
            yield f"ids do not rise: {later} follows {earlier}"
    added = [(each.entry_id, each.number) for each in evidence.messages.values() if each.entry_id]
    read = [(d.tag, d.message) for d in evidence.deliveries if d.source in evidence.groups]
    ids: dict[int, str] = {}
    for entry_id, number in (*added, *read, *entries):
        if ids.setdefault(number, entry_id) != entry_id:
            yield f"id changed: message {number} had the ids {ids[number]} and {entry_id}"


def _wrongly_listed(
    evidence: Evidence, listed: PendingList, copies: list[Delivery]
) -> Iterator[str]:
    """Compare one answer of XPENDING with the deliveries of one entry."""
    if not (earlier := [each for each in copies if each.arrived < listed.began]):
        return
    last = earlier[-1]
    if (holder := listed.holders.get(last.tag)) is None:
        if not any(each.settled < listed.answered for each in copies):
            yield f"no longer pending: {listed} lacks {last}"
    elif any(each.committed < listed.began for each in copies):
        yield f"pending after XACK: {listed} has {last}"
    elif holder != last.consumer and not any(
        (claim.group, claim.consumer) == (listed.group, holder)
        and claim.began < listed.answered
        and claim.answered > last.sent
        for claim in evidence.claims
    ):
        yield f"pending for the wrong consumer: {listed} has {last}"
