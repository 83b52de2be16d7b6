"""This module runs NATS JetStream on loopback, with three replicas and an fsync for every write.

`go install` builds the server and the `nats` command once, in a few minutes. They need Go 1.26.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Sequence
from pathlib import Path

import nats
import nats.errors
from nats.aio.client import Client

from benchmarks.peers.peer import CACHE, Peer, require
from benchmarks.processes import output_of
from benchmarks.system import REPLICAS

VERSION = "v2.15.0"
SERVER = CACHE / f"nats-{VERSION}" / "nats-server"
CLI_VERSION = "v0.5.0"
CLI = CACHE / f"natscli-{CLI_VERSION}" / "nats"


async def install() -> None:
    """Build the server as `SERVER`. Raises RuntimeError."""
    await _go_install(f"github.com/nats-io/nats-server/v2@{VERSION}", SERVER)


async def install_cli() -> None:
    """Build the `nats` command as `CLI`. Raises RuntimeError."""
    await _go_install(f"github.com/nats-io/natscli/nats@{CLI_VERSION}", CLI)


async def _go_install(package: str, program: Path) -> None:
    if not await asyncio.to_thread(program.exists):
        require("go", "Go 1.26 or newer")
        await output_of("go install", ["go", "install", package], GOBIN=str(program.parent))


class Nats(Peer):
    """In this cluster a topic is one stream, because streams have no partitions."""

    name = "NATS"
    clients = "nats"
    bulk_share = 0.025

    def description(self) -> str:
        return f"NATS {VERSION} runs with sync_interval: always."

    async def _install(self) -> None:
        await install()

    async def _configure(self, number: int) -> Sequence[str]:
        settings: dict[str, object] = {
            "server_name": str(number),
            "listen": self._addresses[number],
            "jetstream": {
                "store_dir": str(self.directory / f"data{number}"),
                "sync_interval": "always",
            },
        }
        if self.nodes > 1:
            settings["cluster"] = {
                "name": "bench",
                "listen": self._internal_addresses[number],
                "routes": [f"nats://{address}" for address in self._internal_addresses.values()],
            }
        path = self.directory / f"{number}.conf"
        path.write_text(json.dumps(settings, indent=2))
        return [str(SERVER), "--config", str(path)]

    async def _is_ready(self) -> bool:
        try:
            await self.create_topic("ready", 1)
        except (OSError, nats.errors.Error):
            return False
        await self.delete_topic("ready")
        return True

    async def create_topic(self, topic: str, partitions: int) -> None:
        async with await self._connect() as connection:
            replicas = min(REPLICAS, self.nodes)
            await connection.jetstream().add_stream(name=topic, num_replicas=replicas)

    async def delete_topic(self, topic: str) -> None:
        async with await self._connect() as connection:
            await connection.jetstream().delete_stream(topic)

    async def _connect(self) -> Client:
        async def fail(error: Exception) -> None:
            raise error  # by default it is logged, and tried again for minutes

        return await nats.connect(self._addresses[1], allow_reconnect=False, error_cb=fail)


class CoreNats(Nats):
    """This cluster serves workloads that store nothing, so JetStream is not warmed up."""

    clients = ""

    def __init__(self, directory: Path, nodes: int) -> None:
        super().__init__(directory, nodes)
        self.nats_addresses = list(self._addresses.values())


class SingleNats(CoreNats):
    """This system is one server without a cluster."""

    def __init__(self, directory: Path, nodes: int) -> None:
        super().__init__(directory, min(nodes, 1))
