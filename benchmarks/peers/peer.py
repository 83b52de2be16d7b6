"""This module gives all peers a cache of downloads, and server processes with their logs."""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
import tempfile
import time
from abc import abstractmethod
from collections.abc import Sequence
from pathlib import Path

from benchmarks.processes import output_of
from benchmarks.system import System
from streamlog.tools.local_cluster import HOST, free_ports

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "streamlog"
"""All checkouts share this directory of downloads."""
READY_WITHIN_S = 90.0


def require(tool: str, package: str) -> None:
    """Raise RuntimeError unless the tool is installed."""
    if shutil.which(tool) is None:
        raise RuntimeError(f"{tool} is missing; install {package}")


async def install_jars(pom_name: str | Path, folder: str) -> None:
    """Download all jars of a POM file into a folder of CACHE, or none. Raises RuntimeError.

    A relative `pom_name` names a file in this module's folder.
    """
    require("java", "Java 17 or newer")
    libs = CACHE / folder
    if not libs.exists():
        require("mvn", "Maven")
        libs.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=libs.parent) as scratch:
            pom, jars = Path(__file__).parent / pom_name, libs.parent / scratch / "jars"
            goal = ["dependency:copy-dependencies", f"-DoutputDirectory={jars}"]
            await output_of("Maven", ["mvn", "-q", "-B", "-f", str(pom), *goal])
            if not libs.exists():  # another checkout may have been faster
                jars.rename(libs)


async def install_conda(package: str, version: str, prefix: Path) -> None:
    """Install a package from conda-forge, unless the prefix has it. Raises RuntimeError."""
    if not any((prefix / "conda-meta").glob(f"{package}-*.json")):
        require("micromamba", "micromamba")
        create = ["micromamba", "create", "--yes", "--quiet", "--prefix", str(prefix)]
        source = ["--override-channels", "--channel", "conda-forge", f"{package}={version}"]
        await output_of("micromamba", [*create, *source])


class Peer(System):
    """A peer has servers 1 to `nodes`, each with an address for clients and one for other servers."""

    def __init__(self, directory: Path, nodes: int) -> None:
        super().__init__(directory, nodes)
        addresses = [f"{HOST}:{port}" for port in free_ports(2 * nodes)]
        self._addresses = dict(enumerate(addresses[:nodes], 1))
        self._internal_addresses = dict(enumerate(addresses[nodes:], 1))
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self.bootstrap = ",".join(self._addresses.values())

    @abstractmethod
    async def _install(self) -> None:
        """Download the server into the cache, unless it is there. Raises RuntimeError."""

    @abstractmethod
    async def _configure(self, number: int) -> Sequence[str]:
        """Write a server's files, and return the command that starts it."""

    @abstractmethod
    async def _is_ready(self) -> bool:
        """Return whether all servers have joined the cluster."""

    async def start(self) -> None:
        await self._install()
        commands = await asyncio.gather(*map(self._configure, self._addresses))
        for number, command in zip(self._addresses, commands, strict=True):
            self._spawn(number, command)
        deadline = time.monotonic() + READY_WITHIN_S
        while not await self._is_ready():
            for number, process in self._processes.items():
                if process.poll() is not None:
                    log = (self.directory / f"{number}.log").read_text(errors="replace")
                    raise RuntimeError(f"server {number} ended: {log[-500:]}")
            if time.monotonic() > deadline:
                raise RuntimeError(f"its servers were not ready within {READY_WITHIN_S:.0f} s")
            await asyncio.sleep(0.2)

    def _spawn(self, number: int, command: Sequence[str]) -> None:
        with (self.directory / f"{number}.log").open("wb") as log:
            # A session each, as our nodes have: Linux may share the CPU by sessions.
            self._processes[number] = subprocess.Popen(
                command, stdout=log, stderr=log, start_new_session=True
            )

    def stop(self) -> None:
        for process in self._processes.values():
            process.kill()
            process.wait()

    def pids(self) -> list[int]:
        return [each.pid for each in self._processes.values() if each.poll() is None]
