"""This module fsyncs the prototype's entries on a majority. Each server leads its own clients' entries."""

from __future__ import annotations

import asyncio
import os
from collections import deque
from collections.abc import Callable
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from threading import Thread
from typing import cast

LOG_BYTES = 64 << 20
"""The log is a file of this size that is written in a circle, so that no fsync changes its size."""

Callback = Callable[[], object]
Entries = list[tuple[bytes, Callback]]


class Connection(asyncio.Protocol):
    """This is the base class of the prototype's connections."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport, self.buffer = cast(asyncio.Transport, transport), bytearray()

    def write(self, data: bytes) -> None:
        """Send bytes, unless the other end has gone."""
        if not self.transport.is_closing():
            self.transport.write(data)


class FramedConnection(Connection):
    """This connection's frames begin with their length."""

    def data_received(self, data: bytes) -> None:
        buffer = self.buffer
        buffer += data
        while len(buffer) >= (end := 4 + int.from_bytes(buffer[:4])):
            frame = bytes(memoryview(buffer)[4:end])
            del buffer[:end]
            self.handle(frame)

    def handle(self, frame: bytes) -> None:
        """Handle one frame."""
        raise NotImplementedError


class ReplicatedLog:
    """A thread fsyncs one batch of entries at a time, while the other servers do the same."""

    def __init__(self, path: Path) -> None:
        self.followers: list[LeaderConnection] = []
        self._loop = asyncio.get_running_loop()
        self._descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_DSYNC)
        os.write(self._descriptor, bytes(LOG_BYTES))
        self._unsent: Entries = []
        self._unwritten: Entries = []
        self._batches = SimpleQueue[Entries]()
        self._is_busy = False
        Thread(target=self._write_batches, daemon=True).start()

    def append(self, data: bytes, on_committed: Callback) -> None:
        """Store an entry on two servers, or on the only one."""
        if not self.followers:
            self.store(data, on_committed)
            return
        if not self._unsent:
            self._loop.call_soon(self._replicate)
        self._unsent.append((data, on_committed))

    def _replicate(self) -> None:
        entries, self._unsent, copies = self._unsent, [], 0

        def count_copy() -> None:
            nonlocal copies
            if (copies := copies + 1) == 2:
                for _, on_committed in entries:
                    on_committed()

        data = b"".join([data for data, _ in entries])
        for follower in self.followers:
            follower.unanswered.append(count_copy)
            follower.transport.writelines((len(data).to_bytes(4), data))
        self.store(data, count_copy)

    def store(self, data: bytes, on_stored: Callback) -> None:
        """Fsync bytes on this server."""
        self._unwritten.append((data, on_stored))
        if not self._is_busy:
            self._is_busy = True
            self._loop.call_soon(self._answer_and_continue, Entries())

    def _answer_and_continue(self, stored: Entries) -> None:
        self._is_busy = bool(self._unwritten)
        if self._unwritten:
            self._batches.put(self._unwritten)
            self._unwritten = []
        for _, on_stored in stored:
            on_stored()

    def _write_batches(self) -> None:
        position = 0
        while batch := self._batches.get():
            data = b"".join([data for data, _ in batch])
            position = (position + os.pwrite(self._descriptor, data, position)) % (LOG_BYTES // 2)
            self._loop.call_soon_threadsafe(self._answer_and_continue, batch)


class LeaderConnection(Connection):
    """This connection sends entries to a follower, which answers each frame with one byte."""

    def __init__(self) -> None:
        self.unanswered = deque[Callback]()

    def data_received(self, data: bytes) -> None:
        for _ in data:
            self.unanswered.popleft()()


class FollowerConnection(FramedConnection):
    """This connection stores a leader's entries."""

    def __init__(self, log: ReplicatedLog) -> None:
        self._log = log

    def handle(self, frame: bytes) -> None:
        self._log.store(frame, partial(self.write, b"+"))
