"""The messaging core in virtual time, with an operator who has the commands and the doctor."""

import json
import random
import re
from contextlib import contextmanager
from typing import Any

import pytest

from jepsen_like.sim.clients.client_adapter import client_environment
from jepsen_like.sim.ports.clock import SimClock
from jepsen_like.sim.ports.scheduler import silence
from streamlog.client import Client, ClientError, Security
from streamlog.model.command_failure import CommandFailed
from tests.support.simulated.doctor_world import DoctorWorld
from tests.support.simulated.messaging_world import MessagingWorld


class OperatedWorld(MessagingWorld):
    type: Any = DoctorWorld.type
    follow: Any = DoctorWorld.follow
    finds: Any = DoctorWorld.finds
    _findings: Any = DoctorWorld.findings

    def log_in(self, token):
        """Choose who types the commands."""
        self.connection: dict[str, Any] = {
            "bootstrap": self.cluster.addresses,
            "environment": client_environment(self.network, SimClock(self.loop), random.Random(1)),
            "security": Security(token=token),
        }
        self.client = Client(**self.connection)

    def findings(self):
        """Leave out that simulated nodes have no TLS."""
        return [each for each in self._findings() if each.check != "cluster_open"]

    def json(self, line):
        text = self.type(f"streamlog {line} -o json")
        return json.loads(re.sub(r"(?m)^note: .*\n", "", text))

    def column(self, noun, field="name"):
        return [each[field] for each in self.json(f"messaging {noun} list")]

    def refusal(self, line):
        """Return the error of a command that must fail."""
        with pytest.raises((ClientError, CommandFailed, ValueError)) as failure:
            self.type(f"streamlog {line}")
        return str(failure.value)


@contextmanager
def operated(nodes=1, **settings):
    with silence():
        world = OperatedWorld(nodes=nodes, **settings)
        world.log_in(world.admin)
        try:
            yield world
        finally:
            world.dispose()
