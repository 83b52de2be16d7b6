"""This module holds the state that all clients of a protocol seed share."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from dataclasses import dataclass, field
from typing import Final

from jepsen_like.sim.messaging.stage import Stage
from jepsen_like.sim.protocols.evidence import Evidence

STEPS: Final = 8
"""About how many actions a role takes during the load."""


@dataclass(slots=True)
class Load:
    """The stage, the login and the records of the clients."""

    stage: Stage
    rng: random.Random
    defects: list[str]
    secret: str
    """The API key of the clients' user. An unsecured cluster ignores it."""
    evidence: Evidence
    counts: Counter[str] = field(default_factory=Counter)
    sockets: int = 0
    """The number of connections that the clients have not closed, including abandoned ones."""
    abandoned: int = 0

    def by_chance(self, probability: float) -> bool:
        """Return whether a client misbehaves now, which it never does after the faults."""
        return not self.stage.is_calm and self.rng.random() < probability

    async def pause(self) -> None:
        """Wait until a role's next action is due."""
        pause_s = 0.1 if self.stage.is_calm else self.stage.options.load_ms / 1_000 / STEPS
        await asyncio.sleep(2 * pause_s * self.rng.random())

    async def dawdle(self) -> None:
        """Sometimes keep a message for a while, and seldom for longer than a lock lasts."""
        if self.by_chance(0.3):
            await asyncio.sleep(self.rng.choice([0.05, 0.3, 0.3, 3.0]) * self.rng.random())
