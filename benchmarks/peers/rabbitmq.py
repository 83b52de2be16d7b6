"""This module runs three RabbitMQ nodes on loopback, with their default settings.

micromamba installs RabbitMQ 4 from conda-forge into the cache. If that is not possible, an installed
RabbitMQ is used. The nodes have their own port mapper (epmd), cookie and directories, so they leave
an installed service alone.

By default, AMQP, epmd, and Erlang's distribution in the nodes and in `rabbitmqctl` all listen on
every interface. Each of them is bound to loopback here.
"""

from __future__ import annotations

import os
import re
import secrets
import sys
from collections.abc import Sequence
from pathlib import Path

from benchmarks.peers.peer import CACHE, Peer, install_conda, install_jars
from benchmarks.processes import output_of
from streamlog.tools.local_cluster import HOST, free_ports

CONDA_PREFIX = CACHE / "rabbitmq-4"
INSTALLED_SCRIPTS = Path("/usr/lib/rabbitmq/bin")
"""The scripts on the PATH would switch to another user."""
LIBS = CACHE / "amqp-client-5.25.0"


async def install_server() -> Path:
    """Return the directory of RabbitMQ's scripts, and prefer version 4. Raises RuntimeError."""
    try:
        await install_conda("rabbitmq-server", "4", CONDA_PREFIX)
    except RuntimeError as error:
        if not (INSTALLED_SCRIPTS / "rabbitmq-server").exists():
            raise RuntimeError(f"{error}, or Debian's package rabbitmq-server") from error
        print(f"The installed RabbitMQ is used, because {error}.", file=sys.stderr)
        return INSTALLED_SCRIPTS
    return CONDA_PREFIX / "lib" / "rabbitmq" / "sbin"


async def install_client() -> None:
    """Bring the jars of its Java client into `LIBS`. Raises RuntimeError."""
    await install_jars("rabbitmq-pom.xml", LIBS.name)


class RabbitMq(Peer):
    """This cluster has only queues, which its client declares and deletes."""

    name = "RabbitMQ"
    clients = ""
    erlang_flags = ""

    def __init__(self, directory: Path, nodes: int) -> None:
        super().__init__(directory, nodes)
        self.amqp_addresses = list(self._addresses.values())
        taken = (*self._addresses.values(), *self._internal_addresses.values())
        unused = [n for n in free_ports(len(taken) + 1 + nodes) if f"{HOST}:{n}" not in taken]
        port, self._plugin_ports = unused[0], unused[1 : 1 + nodes]
        interface = "{" + HOST.replace(".", ",") + "}"
        self._env = [
            "env",
            f"HOME={directory}",
            f"ERL_EPMD_ADDRESS={HOST}",
            f"ERL_EPMD_PORT={port}",
            # rabbitmqctl would overwrite ERL_FLAGS.
            f"ERL_AFLAGS=-start_epmd false -kernel inet_dist_use_interface {interface} "
            + self.erlang_flags,
            f"RABBITMQ_CONF_ENV_FILE={directory / 'none'}",
        ]

    def description(self) -> str:
        log = (self.directory / "1.log").read_text(errors="replace")
        version = (
            found[1]
            if (found := re.search(r"Starting RabbitMQ (\S+)", log))
            else "(unknown version)"
        )
        return f"RabbitMQ {version} has a quorum queue, which fsyncs on a majority."

    async def _install(self) -> None:
        self._scripts = await install_server()
        if self._scripts != INSTALLED_SCRIPTS:
            self._env.append(f"PATH={CONDA_PREFIX / 'bin'}:{os.environ['PATH']}")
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
            str(self._scripts / "rabbitmq-server"),
        ]

    async def _is_ready(self) -> bool:
        logs = [self.directory / f"{number}.log" for number in self._addresses]
        if not all(b"Server startup complete" in log.read_bytes() for log in logs):
            return False
        if self.nodes > 1:
            asked = ["-n", _name(1), "await_online_nodes", str(self.nodes), "--timeout", "30"]
            await output_of("rabbitmqctl", [*self._env, str(self._scripts / "rabbitmqctl"), *asked])
        return True

    async def create_topic(self, topic: str, partitions: int) -> None:
        pass

    async def delete_topic(self, topic: str) -> None:
        pass


class RabbitMqWithMqtt(RabbitMq):
    """This cluster also runs RabbitMQ's MQTT plugin, on loopback."""

    def __init__(self, directory: Path, nodes: int) -> None:
        super().__init__(directory, nodes)
        self.mqtt_addresses = [f"{HOST}:{port}" for port in self._plugin_ports]

    async def _configure(self, number: int) -> Sequence[str]:
        command = await super()._configure(number)
        (self.directory / f"plugins{number}").write_text("[rabbitmq_mqtt].\n")
        with (self.directory / f"{number}.conf").open("a") as file:
            file.write(f"mqtt.listeners.tcp.1 = {self.mqtt_addresses[number - 1]}\n")
        return command


def _name(number: int) -> str:
    return f"rabbit{number}@localhost"
