"""These faults change certificates in the model of `ports.tls`.

Only one change is active at a time, and a renewal of all certificates heals it.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from functools import partial

from jepsen_like.sim.faults.fault import Heal, Strike
from jepsen_like.sim.ports.fabric import Fabric
from jepsen_like.sim.ports.tls import FOREIGN_CA, Certificates
from jepsen_like.sim.trace import Trace


class CertificateFaults:
    """This class changes the certificates that nodes present and the CAs that they trust."""

    def __init__(self, fabric: Fabric, hosts: list[str], trace: Trace) -> None:
        self._fabric, self._hosts, self._trace = fabric, hosts, trace
        self._ca = 0
        self._changing = False
        self._renew()

    def faults(self) -> dict[str, Strike]:
        """Return the strikes by the name of their fault."""
        return {
            "expired certificate": partial(self._strike, self._expire),
            "foreign certificate": partial(self._strike, self._estrange),
            "rotate CA": partial(self._strike, self._rotate),
        }

    def _strike(
        self, change: Callable[[str, random.Random], None], rng: random.Random
    ) -> Heal | None:
        """Apply a change, and break some or all of the victim's connections to force handshakes."""
        if self._changing:
            return None
        self._changing = True
        victim, share = rng.choice(self._hosts), rng.choice([0.3, 1.0])
        change(victim, rng)
        self._trace.add("nemesis", f"{victim} has {self._fabric.certificates[victim]}")
        for connection in list(self._fabric.connections.values()):
            if victim in {connection.client.host, connection.server.host} and rng.random() < share:
                connection.break_side(connection.client.host == victim, "connection reset")
        return self._renew

    def _expire(self, victim: str, _: random.Random) -> None:
        self._fabric.certificates[victim].expired = True

    def _estrange(self, victim: str, _: random.Random) -> None:
        self._fabric.certificates[victim].issuer = FOREIGN_CA

    def _rotate(self, victim: str, rng: random.Random) -> None:
        """Leave a CA rotation half done, so that some nodes have certificates from the new CA.

        The victim may not trust the new CA yet.
        """
        both = (self._ca, self._ca + 1)
        self._ca += 1
        for host in self._hosts:
            if host != victim or rng.random() < 0.5:
                self._fabric.certificates[host] = Certificates(rng.choice(both), both)

    def _renew(self) -> None:
        self._changing = False
        for host in self._hosts:
            self._fabric.certificates[host] = Certificates(self._ca, (self._ca,))
