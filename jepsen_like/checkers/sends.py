"""These checkers verify the order of one producer's records in a partition.

Jepsen distinguishes internal order (within a transaction) from external order (between
transactions). Here, internal order applies to sends that were in flight together. An idempotent
producer must store them in the order of the calls, but other producers need not. External order
applies to every producer: a record must lie after each one that was acknowledged before its send
began.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from jepsen_like.checkers.evidence import Evidence, Send
from jepsen_like.checkers.history import Violation


@dataclass(frozen=True, slots=True)
class _Inversion:
    """An inversion is a send whose record lies at or before that of an earlier send."""

    send: Send
    position: int
    earlier: Send
    earlier_position: int
    external: bool
    """Whether the earlier send was acknowledged before this one began."""


def internal_nonmonotonic_sends(evidence: Evidence) -> list[Violation]:
    """Find concurrent sends of an idempotent producer that were stored out of order."""
    return [
        _violation(
            "internal_nonmonotonic_sends",
            inversion,
            f"{inversion.send.invoked.value} was sent after {inversion.earlier.invoked.value} by"
            f" the same idempotent producer",
        )
        for inversion in _inversions(evidence)
        if not inversion.external and inversion.send.invoked.idempotent
    ]


def external_nonmonotonic_sends(evidence: Evidence) -> list[Violation]:
    """Find records that lie at or before one that was acknowledged before their send began."""
    return [
        _violation(
            "external_nonmonotonic_sends",
            inversion,
            f"{inversion.send.invoked.value} was sent after {inversion.earlier.invoked.value} had"
            f" been acknowledged",
        )
        for inversion in _inversions(evidence)
        if inversion.external
    ]


def _violation(checker: str, inversion: _Inversion, what: str) -> Violation:
    return Violation(
        checker,
        f"{what} at offset {inversion.earlier_position} of partition"
        f" {inversion.send.invoked.partition}, but lies at {inversion.position}",
        tuple(sorted({*inversion.earlier.lines, *inversion.send.lines})),
    )


def _inversions(evidence: Evidence) -> Iterator[_Inversion]:
    """Yield at most one inversion per send, and prefer an external one."""
    groups: dict[tuple[str, int], list[Send]] = {}
    for send in evidence.sends:
        groups.setdefault((send.invoked.process, send.invoked.partition), []).append(send)
    for group in groups.values():
        acknowledged = sorted(
            (s for s in group if s.acknowledged),
            key=lambda s: s.ended.index if s.ended else 0,
        )
        done = 0
        highest_done: tuple[int, Send] | None = None
        highest: tuple[int, Send] | None = None
        for send in group:
            while done < len(acknowledged) and _ended_before(acknowledged[done], send):
                highest_done = _higher(evidence, highest_done, acknowledged[done])
                done += 1
            position = evidence.position(send)
            if position >= 0:
                if highest_done is not None and position <= highest_done[0]:
                    yield _Inversion(send, position, highest_done[1], highest_done[0], True)
                elif highest is not None and position <= highest[0]:
                    yield _Inversion(send, position, highest[1], highest[0], False)
            highest = _higher(evidence, highest, send)


def _ended_before(earlier: Send, send: Send) -> bool:
    return earlier.ended is not None and earlier.ended.index < send.invoked.index


def _higher(
    evidence: Evidence, highest: tuple[int, Send] | None, send: Send
) -> tuple[int, Send] | None:
    position = evidence.position(send)
    if position < 0 or (highest is not None and position <= highest[0]):
        return highest
    return position, send
