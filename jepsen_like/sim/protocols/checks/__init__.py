"""These modules judge the evidence of a protocol seed. Each check yields its violations as text.

`deliveries` has the promises that all protocols share, and each other module has those of one
feature. The clients themselves report a message that nobody has sent, and an unexpected error.
"""

from __future__ import annotations

from collections.abc import Iterator

from jepsen_like.sim.protocols.checks import deliveries, live, sessions, streams, transactions
from jepsen_like.sim.protocols.evidence import Evidence


def missing(evidence: Evidence) -> Iterator[str]:
    """Describe the messages that must still arrive."""
    yield from deliveries.missing(evidence)
    yield from transactions.missing(evidence)


def violations(evidence: Evidence) -> Iterator[str]:
    """Run the checks that need not wait for any message."""
    for each in (deliveries, sessions, streams, live, transactions):
        yield from each.violations(evidence)
