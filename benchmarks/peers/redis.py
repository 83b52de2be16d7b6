"""This module runs one Redis on loopback. micromamba installs it from conda-forge."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from benchmarks.peers.peer import CACHE, Peer, install_conda

VERSION = "8.8.0"
PREFIX = CACHE / f"redis-{VERSION}"


async def install() -> None:
    """Bring the server and redis-cli into `PREFIX`. Raises RuntimeError."""
    await install_conda("redis-server", VERSION, PREFIX)


class Redis(Peer):
    """Redis does not wait for replicas before it answers, so this system always has one node."""

    name = "Redis"
    clients = ""

    def __init__(self, directory: Path, nodes: int = 1) -> None:
        super().__init__(directory, min(nodes, 1))
        self.redis_addresses = list(self._addresses.values())

    def description(self) -> str:
        return f"Redis {VERSION} is one process without replicas, and answers after an fsync."

    async def _install(self) -> None:
        await install()

    async def _configure(self, number: int) -> Sequence[str]:
        host, port = self._addresses[number].split(":")
        return [
            str(PREFIX / "bin" / "redis-server"),
            *("--bind", host, "--port", port, "--dir", str(self.directory)),
            *("--appendonly", "yes", "--appendfsync", "always"),
            # Snapshots and rewrites run in child processes, which would compete for the cores.
            *("--save", "", "--auto-aof-rewrite-percentage", "0"),
        ]

    async def _is_ready(self) -> bool:
        return b"Ready to accept" in (self.directory / "1.log").read_bytes()

    async def create_topic(self, topic: str, partitions: int) -> None:
        pass

    async def delete_topic(self, topic: str) -> None:
        pass
