"""This module runs one Mosquitto on loopback. micromamba installs it from conda-forge."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from benchmarks.peers.peer import CACHE, Peer, install_conda
from streamlog.tools.local_cluster import HOST

VERSION = "2.0.20"
PREFIX = CACHE / f"mosquitto-{VERSION}"


async def install() -> None:
    """Bring the server and its command-line clients into `PREFIX`. Raises RuntimeError."""
    await install_conda("mosquitto", VERSION, PREFIX)


class Mosquitto(Peer):
    """Mosquitto cannot form a cluster, so this system always has one node."""

    name = "Mosquitto"
    clients = ""
    command: Sequence[str] = (str(PREFIX / "sbin" / "mosquitto"),)
    settings: Sequence[str] = ("allow_anonymous true", "max_inflight_messages 1000")
    """These lines of the configuration follow the listener's line."""

    def __init__(self, directory: Path, nodes: int = 1, port: int = 0) -> None:
        super().__init__(directory, min(nodes, 1))
        if port:
            self._addresses[1] = f"{HOST}:{port}"
        self.mqtt_addresses = list(self._addresses.values())

    def description(self) -> str:
        return f"Mosquitto {VERSION} is one process, and keeps messages only in memory."

    async def _install(self) -> None:
        await install()

    async def _configure(self, number: int) -> Sequence[str]:
        host, port = self._addresses[number].split(":")
        # Without `user`, a server that root starts would switch to another user.
        lines = ["user root", "set_tcp_nodelay true", f"listener {port} {host}"]
        path = self.directory / "mosquitto.conf"
        path.write_text("\n".join([*lines, *self.settings, ""]))
        return [*self.command, "-c", str(path)]

    async def _is_ready(self) -> bool:
        return b" running" in (self.directory / "1.log").read_bytes()

    async def create_topic(self, topic: str, partitions: int) -> None:
        pass

    async def delete_topic(self, topic: str) -> None:
        pass
