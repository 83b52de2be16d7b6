"""This module starts, commands and kills the processes in which a consumer group's members run.

A member process writes these lines to its standard output, with the time in seconds:

    ready TIME                      The process is up, and "go" makes its members join.
    joining TIME MEMBER             The member is about to join.
    assigned TIME MEMBER PARTITION...
    revoked TIME MEMBER PARTITION...
    read TIME MEMBER PARTITION PRODUCED
    leaving TIME MEMBER             The member was told "leave", and is about to do so.
    committed TIME MEMBER COUNT LAST STORED
                                    The member was told "commit SECONDS". It made COUNT commits in
                                    that time, committed LAST last, and read STORED back.

The process ends when its standard input does.
"""

from __future__ import annotations

import asyncio
import contextlib
import signal
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path

LINE_BYTES_MAX = 1 << 20
COMMITS_WARM_UP_S = 3.0

OnLine = Callable[[str, float, list[str]], None]
"""This callback gets the kind, the time and the remaining words of a line."""


def line(kind: str, *words: object) -> str:
    """Return a line as a member process writes it."""
    return " ".join(map(str, (kind, f"{time.monotonic():.6f}", *words))) + "\n"


class MemberProcess:
    """This class controls one process. `name` is its member's name, or the prefix of their names."""

    def __init__(self, name: str, process: asyncio.subprocess.Process, log: Path) -> None:
        self.name, self._process, self._log = name, process, log
        self.is_ready = asyncio.Event()
        self.acted_s: asyncio.Future[float] = asyncio.get_running_loop().create_future()
        """This future gives the time at which the process began to follow its last command."""
        self._reading: asyncio.Task[None] | None = None

    @classmethod
    async def start(
        cls, name: str, module: str, arguments: Sequence[object], log: Path, on_line: OnLine
    ) -> MemberProcess:
        """Start a process, and wait until it is up."""
        with log.open("ab") as errors:
            process = await asyncio.create_subprocess_exec(
                sys.executable,
                "-m",
                f"benchmarks.clients.{module}",
                *map(str, arguments),
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                stderr=errors,
                limit=LINE_BYTES_MAX,
            )
        self = cls(name, process, log)
        self._reading = asyncio.ensure_future(self._read(on_line))
        ready = asyncio.ensure_future(self.is_ready.wait())
        await asyncio.wait([ready, self._reading], return_when=asyncio.FIRST_COMPLETED)
        if not self.is_ready.is_set():
            ready.cancel()
            raise RuntimeError(f"{name} ended: {self.words()}")
        return self

    async def tell(self, word: str) -> float:
        """Send "go" or "leave", and return the time at which the process says that it began."""
        self.acted_s = asyncio.get_running_loop().create_future()
        await self.say(word)
        return await self.acted_s

    async def say(self, word: str) -> None:
        """Send a command to the process."""
        assert self._process.stdin is not None
        self._process.stdin.write(word.encode() + b"\n")
        await self._process.stdin.drain()

    def signal(self, number: signal.Signals) -> None:
        """Send a signal to the process."""
        self._process.send_signal(number)

    @property
    def has_ended(self) -> bool:
        """Return whether the process has ended."""
        return self._process.returncode is not None

    def words(self) -> str:
        """Return the end of the process's log."""
        return self._log.read_text(errors="replace")[-2_000:]

    async def end(self) -> None:
        """Kill the process."""
        with contextlib.suppress(ProcessLookupError):
            self._process.kill()
        await self._process.wait()
        if self._reading is not None:
            await self._reading

    async def _read(self, on_line: OnLine) -> None:
        assert self._process.stdout is not None
        async for told in self._process.stdout:
            kind, time_s, *rest = told.decode().split()
            if kind == "ready":
                self.is_ready.set()
            elif kind in {"joining", "leaving"}:
                if not self.acted_s.done():
                    self.acted_s.set_result(float(time_s))
            else:
                on_line(kind, float(time_s), rest)
