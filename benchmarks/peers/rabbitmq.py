"""RabbitMQ from Debian's package, with its default settings: three nodes, all of it on loopback.

A quorum queue confirms a message when a majority has fsynced it. The nodes have a port mapper (epmd),
a cookie and folders of their own, and leave an installed service alone.
"""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from pathlib import Path

from benchmarks.peers.peer import JARS, Peer, install_jars, require
from benchmarks.processes import output_of
from streamlog.tools.local_cluster import HOST, free_ports

SCRIPTS = Path("/usr/lib/rabbitmq/bin")
"""Those on the PATH become another user."""
LIBS = JARS / "amqp-client-5.25.0"


async def install_client() -> None:
    """Bring the jars of its Java client into `LIBS`. Raises RuntimeError."""
    await install_jars("rabbitmq-pom.xml", LIBS.name)


class RabbitMq(Peer):
    """It has queues only, which its client declares."""

    name = "RabbitMQ"
    clients = ""

    def __init__(self, directory: Path, nodes: int) -> None:
        super().__init__(directory, nodes)
        taken = (*self._addresses.values(), *self._internal_addresses.values())
        port = next(n for n in free_ports(len(taken) + 1) if f"{HOST}:{n}" not in taken)
        interface = "{" + HOST.replace(".", ",") + "}"
        self._env = [
            "env",
            f"HOME={directory}",
            f"ERL_EPMD_ADDRESS={HOST}",
            f"ERL_EPMD_PORT={port}",
            f"ERL_FLAGS=-start_epmd false -kernel inet_dist_use_interface {interface}",
            f"RABBITMQ_CONF_ENV_FILE={directory / 'none'}",
        ]

    async def _install(self) -> None:
        require(str(SCRIPTS / "rabbitmq-server"), "Debian's package rabbitmq-server")
        cookie = self.directory / ".erlang.cookie"
        cookie.write_text(secrets.token_hex(16))
        cookie.chmod(0o400)
        self._spawn(0, [*self._env, "epmd"])

    async def _configure(self, number: int) -> Sequence[str]:
        path = self.directory / f"{number}.conf"
        path.write_text(
            f"listeners.tcp.1 = {self._addresses[number]}\n"
            "cluster_formation.peer_discovery_backend = classic_config\n"
            + "".join(
                f"cluster_formation.classic_config.nodes.{n} = {_name(n)}\n"
                for n in self._addresses
            )
        )
        return [
            *self._env,
            f"RABBITMQ_NODENAME={_name(number)}",
            f"RABBITMQ_DIST_PORT={self._internal_addresses[number].rpartition(':')[2]}",
            f"RABBITMQ_CONFIG_FILE={path}",
            f"RABBITMQ_MNESIA_BASE={self.directory / f'data{number}'}",
            f"RABBITMQ_ENABLED_PLUGINS_FILE={self.directory / f'plugins{number}'}",
            f"RABBITMQ_LOG_BASE={self.directory}",
            "RABBITMQ_LOGS=-",
            "RUNNING_UNDER_SYSTEMD=1",  # The script becomes the server: its pid is the node's.
            str(SCRIPTS / "rabbitmq-server"),
        ]

    async def _is_ready(self) -> bool:
        logs = [self.directory / f"{number}.log" for number in self._addresses]
        if not all(b"Server startup complete" in log.read_bytes() for log in logs):
            return False
        asked = ["-n", _name(1), "await_online_nodes", str(self.nodes), "--timeout", "30"]
        await output_of("rabbitmqctl", [*self._env, str(SCRIPTS / "rabbitmqctl"), *asked])
        return True

    async def create_topic(self, topic: str, partitions: int) -> None:
        pass

    async def delete_topic(self, topic: str) -> None:
        pass


def _name(number: int) -> str:
    return f"rabbit{number}@localhost"
