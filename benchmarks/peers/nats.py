"""This module runs NATS JetStream on loopback, with three replicas and an fsync for every write.

`go install` builds the server once, in about a minute. This version needs Go 1.26.
"""

from __future__ import annotations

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


async def install() -> None:
    """Build the server as `SERVER`. Raises RuntimeError."""
    if not SERVER.exists():
        require("go", "Go 1.26 or newer")
        package = f"github.com/nats-io/nats-server/v2@{VERSION}"
        await output_of("go install", ["go", "install", package], GOBIN=str(SERVER.parent))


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
        settings = {
            "server_name": str(number),
            "listen": self._addresses[number],
            "jetstream": {
                "store_dir": str(self.directory / f"data{number}"),
                "sync_interval": "always",
            },
            "cluster": {
                "name": "bench",
                "listen": self._internal_addresses[number],
                "routes": [f"nats://{each}" for each in self._internal_addresses.values()],
            },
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
            await connection.jetstream().add_stream(name=topic, num_replicas=REPLICAS)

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
