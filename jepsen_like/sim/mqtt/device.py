"""This module decides when a simulated device connects, publishes, subscribes and vanishes."""

from __future__ import annotations

import asyncio
from functools import partial
from math import inf
from typing import Final

from jepsen_like.sim.messaging.evidence import Change
from jepsen_like.sim.mqtt import evidence as seen
from jepsen_like.sim.mqtt.connection import Connection, Load, SessionState

STEPS: Final = 7
"""About how many actions a device takes during the load."""
OUTGOING_MAX: Final = 6


class Device:
    """A device has one connection at a time.

    A device with a `receiver` keeps one persistent session. Any other device is a *visitor*. It draws
    Clean Start and an expiry for each connection, and may share its client id with another visitor.
    """

    def __init__(self, load: Load, client_id: str, receiver: str = "") -> None:
        self._load, self._rng, self._stage, self.client_id = load, load.rng, load.stage, client_id
        self._filter = seen.SHARED if receiver == seen.SHARED else seen.STEADY
        self._kept = (
            SessionState(load.evidence.receivers[receiver], client_id) if receiver else None
        )
        self._subscribed: Change | None = None
        self._is_v5 = self._rng.random() < 0.6
        self._drop_rate = self._rng.choice([0.0, 0.15, 0.4]) if load.evidence.has_faults else 0.5
        self.connection: Connection | None = None

    async def work(self) -> None:
        """Act at random until the faults end."""
        pause_s = self._stage.options.load_ms / 1_000 / STEPS
        while not self._stage.is_calm:
            self._stage.provoke()
            if (connection := self.connection) is None or connection.visit.ended < inf:
                self._risk_drop(self.connect())
            elif connection.is_open:
                self._act(connection)
                self._risk_drop(connection)
            elif self._load.evidence.has_faults and self._rng.random() < 0.5:
                self._replace(connection)
            await asyncio.sleep(2 * pause_s * self._rng.random())

    def connect(self) -> Connection:
        """Open a new connection, which subscribes unless its session is known to have done so."""
        state = self._kept or SessionState(seen.Receiver(self._rng.choice([0, 1, 2, 2])))
        self.connection = connection = Connection(self._load, self.client_id, self._terms(), state)
        if not self._kept:
            state.receiver.visit, self._subscribed = connection.visit, None
            self._load.evidence.receivers[connection.name] = state.receiver

        def subscribe() -> None:
            if self._subscribed is None or self._subscribed.answered == inf:
                connection.change(self._filter, subscribes=True)
                self._subscribed = state.receiver.changes[seen.STEADY][-1]

        connection.on_accepted = subscribe
        return connection

    def _terms(self) -> seen.Terms:
        choice = self._rng.choice
        clean_start, will_qos = not self._kept and choice([True, False]), choice([0, 1, 2])
        if not self._is_v5:
            return seen.Terms(
                False, clean_start, 0 if clean_start else seen.NEVER, will_qos=will_qos
            )
        expiry_s = seen.NEVER if self._kept else choice([0, 0, 1, seen.NEVER])
        receive_max, delay_s = choice([1, 3, 100]), choice([0, 0, 1])
        return seen.Terms(True, clean_start, expiry_s, receive_max, will_qos, delay_s)

    def _act(self, connection: Connection) -> None:
        rng = self._rng
        if self._filter == seen.STEADY and rng.random() < 0.3:
            changes = connection.state.receiver.changes_for(topic := rng.choice(seen.CHANGING))
            connection.change(topic, subscribes=not (changes and changes[-1].binds))
        elif len(connection.state.outgoing) < OUTGOING_MAX:
            topic, qos = rng.choice(seen.TOPICS), rng.choice([0, 1, 1, 2, 2])
            for _ in range(rng.randint(1, 3)):
                draw = rng.random()
                connection.publish(topic, qos, retain=draw < 0.3, is_empty=draw < 0.03)

    def _risk_drop(self, connection: Connection) -> None:
        """Sometimes end the connection within the next round trips, which random times seldom hit."""
        if self._rng.random() < self._drop_rate:
            delay_s = 8 * self._stage.commit_s * self._rng.random()
            self._stage.process.loop.call_later(delay_s, self._replace, connection)

    def _return(self, connection: Connection) -> None:
        if connection is self.connection and not self._stage.is_calm and self._rng.random() < 0.7:
            self._risk_drop(self.connect())

    def _replace(self, connection: Connection) -> None:
        if connection is not self.connection or self._stage.is_calm:
            return
        has_faults = self._load.evidence.has_faults
        if connection.is_open and self._rng.random() < (0.3 if has_faults else 0.8):
            connection.say_goodbye()
            connection.on_closed = partial(self._return, connection)
        elif connection.is_open or has_faults:
            connection.drop(silently=connection.is_open and self._rng.random() < 0.4)
            self._return(connection)
