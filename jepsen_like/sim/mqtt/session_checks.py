"""This module judges the sessions and wills of an MQTT seed. Each check yields violations as text."""

from __future__ import annotations

from collections.abc import Iterator
from math import inf

from jepsen_like.sim.mqtt.evidence import NEVER, Evidence, Visit


def violations(evidence: Evidence) -> Iterator[str]:
    """Run all checks. They hold at any moment."""
    wills: dict[int, float] = {}
    for receiver in evidence.receivers.values():
        for each in receiver.arrivals:
            if each.message in evidence.visits:
                wills[each.message] = min(each.moment, wills.get(each.message, inf))
    visits = evidence.visits.values()
    for visit in [each for each in visits if each.accepted < inf]:
        others = [v for v in visits if v.client_id == visit.client_id and v is not visit]
        if visit.is_resumed not in _legal_session_present(visit, others):
            yield f"wrong Session Present: {visit}"
        if any(visit.accepted < each.began and each.accepted < visit.served for each in others):
            yield f"served after a takeover: {visit}"
        if wills.get(visit.began, inf) < visit.served:
            yield f"served after its will: {visit}"
        has_rival = any(each.began < visit.ended and each.accepted > visit.began for each in others)
        if not evidence.has_faults and not has_rival:
            if visit.was_thrown_out:
                yield f"closed without a cause: {visit}"
            if visit.has_said_goodbye and visit.began in wills:
                yield f"will after DISCONNECT: {visit}"


def _legal_session_present(visit: Visit, others: list[Visit]) -> set[bool]:
    """Consider each visit that may have been the last to take effect before this one."""
    if visit.terms.clean_start:
        return {False}
    latest = max((each.began for each in others if each.accepted < visit.began), default=0)
    legal = set() if latest else {False}
    for each in others:
        if each.began < visit.accepted and each.accepted > latest:
            legal |= {each.terms.expiry_s > 0, each.terms.expiry_s == NEVER}
    return legal
