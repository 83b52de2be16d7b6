"""A storm runs in rounds. In each round, every fault strikes once and the CAs are rotated.

The seed determines the faults, their victims and durations, and the changes of access, but not the
timing. The clients must make progress after each fault. A slow machine therefore makes a storm
longer, but does not reduce what it tests.
"""

from __future__ import annotations

import asyncio
import os
import random
import signal
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Final
from unittest.mock import patch

from jepsen_like.access.load import AccessLoad
from jepsen_like.access.policy import Credential
from jepsen_like.checkers import check
from jepsen_like.checkers.history import to_json_lines
from jepsen_like.checkers.recording import Recording
from streamlog.client import Security
from streamlog.client.connections.real_environment import build_environment
from streamlog.client.transport import Environment
from streamlog.model.command_failure import CommandFailed
from streamlog.tools.certs import directory as certs
from streamlog.tools.local_cluster import ADMIN, LocalCluster

FAULTS: Final = ("kill", "kill all", "restart", "pause", "renew")
ROTATION: Final = ("trust", "reissue", "drop")
CERTIFICATE_STEPS: Final[dict[str, Callable[[Path], object]]] = {
    "renew": certs.renew,
    "trust": certs.trust_new_cas,
    "reissue": certs.reissue_by_new_cas,
    "drop": certs.drop_old_cas,
}
SETTINGS: Final = {"STREAMLOG_SESSION_LIFETIME_MS": "3000"}
DOWN_S_MAX: Final = 3.0
PATIENCE_S: Final = 120.0
"""The time limit of each step. A step takes seconds on an idle machine."""
PROGRESS: Final = 3
"""The number of changes of access, and of the owner's records, that must succeed after each fault.
"""
SETS: Final = 2
"""The number of certificate sets on each node: one for nodes and one for clients."""


class Storm:
    """A storm runs three real nodes, and keeps their data, logs and `history.jsonl` in a directory."""

    def __init__(self, directory: Path, seed: int) -> None:
        self.cluster = LocalCluster(directory, nodes=3, secure=True)
        began_s = time.monotonic()
        self.recording = Recording(lambda: 1_000 * (time.monotonic() - began_s))
        self.struck: Counter[str] = Counter()
        self._rng = random.Random(seed)
        self._step = "start"

    async def run(self, seconds: float) -> list[str]:
        """Run whole rounds until the time is up, but at least one. Return the problems found."""
        cluster, history = self.cluster, self.recording.history
        problems = []
        try:
            with patch.dict(os.environ, SETTINGS):
                await cluster.start()
                problems += await self._work(time.monotonic() + seconds)
            problems += [str(violation) for violation in check(history)]
        except* (TimeoutError, CommandFailed) as failed:
            problems.append(
                f"the cluster did not get over '{self._step}': {failed.exceptions[0]!r}"
            )
        finally:
            cluster.kill_all()
            (cluster.directory / "history.jsonl").write_text(to_json_lines(history))
        logs = [cluster.log_of(node) for node in cluster.addresses]
        return problems + [
            f"{log} has a traceback" for log in logs if "Traceback" in log.read_text()
        ]

    async def _work(self, until_s: float) -> list[str]:
        admin = Credential(
            ADMIN, ADMIN, Security(user=ADMIN, password_file=self.cluster.password_file)
        )
        rng = random.Random(self._rng.random())
        load = AccessLoad(self.cluster.addresses, admin, self._log_in, self.recording, rng)
        async with asyncio.timeout(PATIENCE_S) as patience:
            await load.prepare()
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(load.work())
                while load.working:
                    for step in self._round():
                        self._step = step
                        await self._strike(step)
                        await _progress(load)
                        patience.reschedule(asyncio.get_running_loop().time() + PATIENCE_S)
                    load.working = time.monotonic() < until_s
            self._step = "drain"
            await load.drain()
        return load.defects

    def _log_in(self, credential: Credential) -> Environment:
        return build_environment(
            "", replace(credential.security, ca_file=self.cluster.ca_file), None
        )

    def _round(self) -> list[str]:
        steps, rotation = [*FAULTS, *ROTATION], iter(ROTATION)
        self._rng.shuffle(steps)
        return [next(rotation) if step in ROTATION else step for step in steps]

    async def _strike(self, step: str) -> None:
        cluster = self.cluster
        nodes = list(cluster.addresses)
        node, down_s = self._rng.choice(nodes), DOWN_S_MAX * self._rng.random()
        if step in CERTIFICATE_STEPS:
            await self._change_certificates(step)
        elif step == "pause":
            cluster.signal(node, signal.SIGSTOP)
            await asyncio.sleep(down_s)
            cluster.signal(node, signal.SIGCONT)
        else:
            if step == "restart":
                cluster.signal(node, signal.SIGTERM)
                await _until(lambda: cluster.exit_code(node) is not None)
                if cluster.exit_code(node):
                    raise CommandFailed(cluster.describe_node_exit(node))
            victims = nodes if step == "kill all" else [node]
            for victim in victims:
                cluster.kill(victim)
            await asyncio.sleep(down_s)
            for victim in victims:
                cluster.spawn(victim)
        await cluster.await_ready()
        self.struck[step] += 1

    async def _change_certificates(self, step: str) -> None:
        """Run one certificate step and, like an operator, wait until every node has logged it."""
        cluster = self.cluster

        def reloads(node: int) -> int:
            return cluster.log_of(node).read_text().count("certificate_reloaded")

        wanted = {node: reloads(node) + SETS for node in cluster.addresses}
        CERTIFICATE_STEPS[step](cluster.certs)
        for node in wanted:
            cluster.signal(node, signal.SIGHUP)
        await _until(lambda: all(reloads(node) >= count for node, count in wanted.items()))


async def _progress(load: AccessLoad) -> None:
    changes, records = load.changes.total() + PROGRESS, load.round_trips + PROGRESS
    await _until(lambda: load.changes.total() >= changes and load.round_trips >= records)


async def _until(condition: Callable[[], bool]) -> None:
    while not condition():
        await asyncio.sleep(0.1)
