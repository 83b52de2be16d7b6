"""The audit log: a line of JSON for each event, written by a thread of its own.

A node serves on when the file can not be written. Events are then dropped and counted; the count goes
into the node's log, and into the file once that takes lines again. Lines are whole, or not there.

At FILE_BYTES_MAX the file becomes NAME.1, and OLD_FILES such are kept. When somebody else renames,
deletes or truncates it (logrotate), writing goes on under its name. A pipe or /dev/stdout works, too.

Rejected: the handlers of `logging`. None both rotates and follows a rotation, and on a full disk they
leave half a line.
"""

from __future__ import annotations

import json
import logging
import math
import os
import queue
import stat
import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import BinaryIO, Final

EVENTS_WAITING_MAX: Final = 10_000
FILE_BYTES_MAX: Final = 100 << 20
OLD_FILES: Final = 9
WRITE_INTERVAL_S: Final = 0.2
"""Events of this time share one write and fsync; a crash loses them."""
WARNING_INTERVAL_S: Final = 60.0
STOP_TIMEOUT_S: Final = 5.0

_LOG = logging.getLogger(__name__)


class AuditFile:
    """Of one node. Each counter is raised by one thread only."""

    def __init__(self, path: Path) -> None:
        """Opens the file, which blocks. Raises OSError."""
        self._path = path
        self._file = _open(path)
        self._waiting: queue.Queue[Mapping[str, object]] = queue.Queue(EVENTS_WAITING_MAX)
        self._not_queued = self._not_written = self._reported_in_file = 0
        self._warned_s = -math.inf
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._run, name="audit", daemon=True)
        self._thread.start()

    def write(self, event: Mapping[str, object]) -> None:
        """`AccessPorts.audit`."""
        try:
            self._waiting.put_nowait(event)
        except queue.Full:
            self._not_queued += 1
            self._warn("events come faster than the file takes them")

    def close(self) -> None:
        """Write what waits; blocks for at most STOP_TIMEOUT_S."""
        self._closing.set()
        self._thread.join(STOP_TIMEOUT_S)
        if self._thread.is_alive() or self._dropped > self._reported_in_file:
            self._not_queued += self._waiting.qsize()
            self._warned_s = -math.inf
            self._warn("the node stops, and the file takes no lines")

    @property
    def _dropped(self) -> int:
        return self._not_queued + self._not_written

    def _warn(self, reason: str) -> None:
        if time.monotonic() - self._warned_s >= WARNING_INTERVAL_S:
            self._warned_s = time.monotonic()
            _LOG.error(
                "audit_events_dropped",
                extra={"file": str(self._path), "dropped": self._dropped, "reason": reason},
            )

    def _run(self) -> None:
        while not self._closing.wait(WRITE_INTERVAL_S):
            self._flush()
        self._flush()
        self._file.close()

    def _flush(self) -> None:
        events = [self._waiting.get() for _ in range(self._waiting.qsize())]
        lines = list(map(_line, events))
        if unreported := self._dropped - self._reported_in_file:
            now = datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
            lines.append(_line({"time": now, "event": "events_dropped", "count": unreported}))
        try:
            if lines:
                self._append(b"".join(lines))
            self._reported_in_file += unreported
        except OSError as error:
            self._not_written += len(events)
            self._warn(str(error))

    def _append(self, lines: bytes) -> None:
        self._rotate(len(lines))
        before = os.fstat(self._file.fileno())
        try:
            while lines:
                lines = lines[self._file.write(lines) :]
            if stat.S_ISREG(before.st_mode):
                os.fsync(self._file)
        except OSError:
            with suppress(OSError):
                self._file.truncate(before.st_size)
            raise

    def _rotate(self, coming_bytes: int) -> None:
        """Afterwards the open file is that of the name, and has room."""
        path = self._path
        # A link, such as /dev/stdout, is not ours to rename.
        is_own = path.is_file() and not path.is_symlink()
        if is_own and path.stat().st_size + coming_bytes > FILE_BYTES_MAX:
            names = [path, *(Path(f"{path}.{age + 1}") for age in range(OLD_FILES))]
            for age in reversed(range(OLD_FILES)):
                with suppress(FileNotFoundError):
                    names[age].replace(names[age + 1])
        if not (path.exists() and os.path.samestat(path.stat(), os.fstat(self._file.fileno()))):
            old, self._file = self._file, _open(path)
            old.close()


def _open(path: Path) -> BinaryIO:
    # A pipe that nobody reads shall fail, not keep the node from starting.
    descriptor = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NONBLOCK, 0o600)
    os.set_blocking(descriptor, True)
    return os.fdopen(descriptor, "wb", buffering=0)


def _line(event: Mapping[str, object]) -> bytes:
    return json.dumps(dict(event), default=str).encode() + b"\n"
