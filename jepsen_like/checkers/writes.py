"""These checkers verify that no write is lost, unreadable or duplicated."""

from __future__ import annotations

from collections.abc import Iterator

from jepsen_like.checkers.evidence import Evidence, FinalLog, Send, lines
from jepsen_like.checkers.history import Operation, Violation


def lost_writes(evidence: Evidence) -> list[Violation]:
    """Find acknowledged records that are missing although readers passed their offsets."""
    violations = []
    for send, log in _missing(evidence):
        if log is not None and _was_passed(send, log):
            how_far = f"the log was read up to offset {log.end} without it"
            violations.append(_absence("lost_writes", send, log, how_far))
    return violations


def unseen_writes(evidence: Evidence) -> list[Violation]:
    """Find acknowledged records that lie beyond what was read, or in a partition nobody read."""
    violations = []
    for send, log in _missing(evidence):
        if log is None:
            violations.append(_absence("unseen_writes", send, log, "nobody read the partition"))
        elif not _was_passed(send, log):
            how_far = f"reading ended at offset {log.end}"
            violations.append(_absence("unseen_writes", send, log, how_far))
    return violations


def _missing(evidence: Evidence) -> Iterator[tuple[Send, FinalLog | None]]:
    """Yield acknowledged records that the final log lacks, except those that may be trimmed."""
    for send in evidence.acknowledged:
        log = evidence.log(send.invoked.partition)
        if log is None:
            yield send, None
        elif log.offset_of(send.invoked.value) < 0 and not _may_be_gone(send, log):
            yield send, log


def _may_be_gone(send: Send, log: FinalLog) -> bool:
    """Return whether the record lies below the log's start, or may if its offset is unknown."""
    if send.offset >= 0:
        return send.offset < log.start
    return log.drain is not None and log.start > 0


def _was_passed(send: Send, log: FinalLog) -> bool:
    """Return whether readers passed the record. An unknown offset needs a drain to decide."""
    if send.offset >= 0:
        return send.offset < log.end
    return log.drain is not None


def _absence(checker: str, send: Send, log: FinalLog | None, how_far: str) -> Violation:
    where = f"at offset {send.offset}" if send.offset >= 0 else "at an untold place"
    drain = () if log is None or log.drain is None else lines(log.drain)
    return Violation(
        checker,
        f"{send.invoked.value} was acknowledged {where} of partition {send.invoked.partition}"
        f" (operation {send.invoked.op}), but {how_far}",
        (*send.lines, *drain),
    )


def duplicates(evidence: Evidence) -> list[Violation]:
    """Find idempotent sends that were acknowledged or read at more than one position."""
    places: dict[str, dict[tuple[int, int], Operation]] = {}
    for send in evidence.sends:
        if send.invoked.idempotent:
            found = places.setdefault(send.invoked.value, {})
            if send.offset >= 0 and send.ended is not None:
                found[send.invoked.partition, send.offset] = send.ended
    for operation in evidence.reads:
        for offset, value in operation.records:
            if value in places:
                places[value].setdefault((operation.partition, offset), operation)
    violations = []
    for value, found in places.items():
        if len(found) > 1:
            where = " and ".join(f"offset {offset} of partition {p}" for p, offset in sorted(found))
            violations.append(
                Violation("duplicates", f"{value} is at {where}", lines(*found.values()))
            )
    return violations
