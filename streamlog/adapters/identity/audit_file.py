"""Writes the audit log on its own thread, with one line of JSON per event.

If the file cannot be written, the node keeps serving, and events are dropped and counted. The count
is reported in the node's log, and in the audit file once it is writable again. A line is written
completely or not at all.

At FILE_BYTES_MAX the file is renamed to NAME.1, and ROTATED_FILES_KEPT old files are kept. If another
program such as logrotate renames, deletes or truncates the file, writing continues under the
original name. A pipe or /dev/stdout works too.

The handlers of `logging` are not used. None of them both rotates and follows an external rotation,
and they leave partial lines on a full disk.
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
ROTATED_FILES_KEPT: Final = 9
WRITE_INTERVAL_S: Final = 0.2
"""How often queued audit events are written and fsynced. A crash may lose those not yet written."""
WARNING_INTERVAL_S: Final = 60.0
STOP_TIMEOUT_S: Final = 5.0

_LOG = logging.getLogger(__name__)


class AuditFile:
    """Queues a node's audit events, and writes them to a file on a background thread.

    The counters of dropped events need no lock, because each is changed by only one thread.
    """

    def __init__(self, path: Path) -> None:
        """Open the audit file, which blocks, and start the thread that writes to it. Raises OSError."""
        self._path = path
        self._file = _open_for_append(path)
        self._event_queue: queue.Queue[Mapping[str, object]] = queue.Queue(EVENTS_WAITING_MAX)
        self._drops_from_full_queue = self._drops_from_write_errors = (
            self._drops_reported_in_file
        ) = 0
        self._last_warned_at_s = -math.inf
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._write_until_closed, name="audit", daemon=True)
        self._thread.start()

    def write(self, event: Mapping[str, object]) -> None:
        """Queue an event, or drop it if the queue is full. This implements `AccessPorts.audit`."""
        try:
            self._event_queue.put_nowait(event)
        except queue.Full:
            self._drops_from_full_queue += 1
            self._log_dropped_events("events arrive faster than they can be written")

    def close(self) -> None:
        """Write the queued events and stop. This blocks for at most STOP_TIMEOUT_S."""
        self._closing.set()
        self._thread.join(STOP_TIMEOUT_S)
        if self._thread.is_alive() or self._dropped_count > self._drops_reported_in_file:
            self._drops_from_full_queue += self._event_queue.qsize()
            self._last_warned_at_s = -math.inf
            self._log_dropped_events("the node is stopping, and the file cannot be written")

    @property
    def _dropped_count(self) -> int:
        return self._drops_from_full_queue + self._drops_from_write_errors

    def _log_dropped_events(self, reason: str) -> None:
        if time.monotonic() - self._last_warned_at_s >= WARNING_INTERVAL_S:
            self._last_warned_at_s = time.monotonic()
            _LOG.error(
                "audit_events_dropped",
                extra={"file": str(self._path), "dropped": self._dropped_count, "reason": reason},
            )

    def _write_until_closed(self) -> None:
        while not self._closing.wait(WRITE_INTERVAL_S):
            self._flush()
        self._flush()
        self._file.close()

    def _flush(self) -> None:
        events = [self._event_queue.get() for _ in range(self._event_queue.qsize())]
        lines = list(map(_json_line, events))
        if unreported_drop_count := self._dropped_count - self._drops_reported_in_file:
            now = datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
            lines.append(
                _json_line({"time": now, "event": "events_dropped", "count": unreported_drop_count})
            )
        try:
            if lines:
                self._append(b"".join(lines))
            self._drops_reported_in_file += unreported_drop_count
        except OSError as error:
            self._drops_from_write_errors += len(events)
            self._log_dropped_events(str(error))

    def _append(self, lines: bytes) -> None:
        self._rotate_if_needed(len(lines))
        initial_stat = os.fstat(self._file.fileno())
        try:
            while lines:
                lines = lines[self._file.write(lines) :]
            if stat.S_ISREG(initial_stat.st_mode):
                os.fsync(self._file)
        except OSError:
            with suppress(OSError):
                self._file.truncate(initial_stat.st_size)
            raise

    def _rotate_if_needed(self, append_size_bytes: int) -> None:
        """Rotate the file if `append_size_bytes` would not fit, and reopen it if it was renamed or deleted."""
        path = self._path
        # A link, such as /dev/stdout, is not ours to rename.
        can_rotate = path.is_file() and not path.is_symlink()
        if can_rotate and path.stat().st_size + append_size_bytes > FILE_BYTES_MAX:
            paths_by_age = [path, *(Path(f"{path}.{age + 1}") for age in range(ROTATED_FILES_KEPT))]
            for age in reversed(range(ROTATED_FILES_KEPT)):
                with suppress(FileNotFoundError):
                    paths_by_age[age].replace(paths_by_age[age + 1])
        if not (path.exists() and os.path.samestat(path.stat(), os.fstat(self._file.fileno()))):
            old_file = self._file
            self._file = _open_for_append(path)
            old_file.close()


def _open_for_append(path: Path) -> BinaryIO:
    # A pipe without a reader must fail instead of blocking the node's start.
    descriptor = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NONBLOCK, 0o600)
    os.set_blocking(descriptor, True)
    return os.fdopen(descriptor, "wb", buffering=0)


def _json_line(event: Mapping[str, object]) -> bytes:
    return json.dumps(dict(event), default=str).encode() + b"\n"
