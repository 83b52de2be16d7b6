"""The log of a server process: one event a line, to standard error, never blocking the loop.

Node code uses the standard library's logging with an event's name as the message and its values
in `extra`. Here they are made JSON, or readable text, on a thread of their own; when that thread
falls behind by EVENTS_WAITING_MAX events, further ones are counted and dropped, since a terminal
that nobody reads must not stop a node.

No code logs a secret on purpose. Against a slip, values are redacted by their names, and tokens,
private keys and the passwords in URLs by their shape, also in tracebacks.
"""

from __future__ import annotations

import json
import logging
import queue
import re
import sys
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from datetime import UTC, datetime
from logging.handlers import QueueHandler, QueueListener
from typing import Any, Final

from streamlog.adapters.grpc.handshake_log import handshake_failures_logged
from streamlog.model.redaction import REDACTED, redact_urls

EVENTS_WAITING_MAX = 10_000
STOP_TIMEOUT_SECONDS = 5.0
_NOT_VALUES: Final = frozenset({*vars(logging.makeLogRecord({})), "message", "asctime"})
"""Attributes of a log record that did not come from `extra`."""
_COLORS: Final = {"debug": 32, "info": 32, "warning": 33, "error": 31, "critical": 31}
"""Of a terminal, by level."""
_SECRET_NAME = re.compile(
    r"(password|secret|token|token.hash|authorization|credentials?|jwt|salt"
    r"|(api|private|stored|server|session|decoy).key)$",
    re.IGNORECASE,
)
_SECRET_TEXT = re.compile(
    r"slk_[0-9a-f]{16}_\w+|sls_SCRAM[\w.:@-]+|(?<![\w-])eyJ[\w-]+\.[\w-]+\.[\w-]*"
    r"|-----BEGIN [A-Z ]*PRIVATE KEY-----[^-]*"
)


class _DroppingHandler(QueueHandler):
    """Hands records over as they are, and drops them when the queue is full."""

    def __init__(self, waiting: queue.Queue[Any]) -> None:
        super().__init__(waiting)
        self.dropped = 0

    def prepare(self, record: logging.LogRecord) -> logging.LogRecord:
        return record

    def enqueue(self, record: logging.LogRecord) -> None:
        try:
            self.queue.put_nowait(record)
        except queue.Full:
            self.dropped += 1


class _PatientListener(QueueListener):
    """Ends also when the queue is full, as long as the output moves at all."""

    def __init__(self, waiting: queue.Queue[Any], output: logging.Handler) -> None:
        super().__init__(waiting, output)
        self._waiting = waiting

    def enqueue_sentinel(self) -> None:
        self._waiting.put(None, timeout=STOP_TIMEOUT_SECONDS)


class EventFormatter(logging.Formatter):
    """An event as one JSON object, or as text for people, with the traceback below it."""

    def __init__(self, node_id: int, *, as_json: bool, colored: bool = False) -> None:
        super().__init__()
        self._node_id, self._as_json, self._colored = node_id, as_json, colored

    def format(self, record: logging.LogRecord) -> str:
        event, level = redacted(record.getMessage()), record.levelname.lower()
        values = {name: value for name, value in vars(record).items() if name not in _NOT_VALUES}
        values = redacted(values)
        time = datetime.fromtimestamp(record.created, UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        failure = record.exc_info if record.exc_info and record.exc_info[0] else None
        if self._as_json:
            content = {"event": event, "level": level, "logger": record.name, **values}
            content |= {"timestamp": time, "node": self._node_id}
            if failure is not None:
                content["exception"] = redacted(self.formatException(failure))
            return json.dumps(content, default=lambda value: redacted(str(value)))
        told = sorted({**values, "node": self._node_id}.items())
        color = bold = plain = ""
        if self._colored:
            color, bold, plain = f"\x1b[{_COLORS.get(level, 0)}m", "\x1b[1m", "\x1b[0m"
        line = f"{time} [{color}{level:<9}{plain}] {bold}{event:<30}{plain} [{record.name}] "
        line += " ".join(f"{name}={_text(value)}" for name, value in told)
        text = line if failure is None else f"{line}\n{self.formatException(failure)}"
        return _redacted_text(text)


def redacted(value: Any) -> Any:
    """Without what is named like a secret, or looks like a token, a key, or the login in a URL."""
    match value:
        case str():
            return _redacted_text(value)
        case Mapping():
            return {
                redacted(name): REDACTED if _SECRET_NAME.search(str(name)) else redacted(part)
                for name, part in value.items()
            }
        case list():
            return list(map(redacted, value))
        case tuple():
            return tuple(map(redacted, value))
        case _:
            return value


def _redacted_text(text: str) -> str:
    return _SECRET_TEXT.sub(REDACTED, redact_urls(text))


def _text(value: object) -> str:
    """In quotes where it would not be one word."""
    plain = isinstance(value, str) and value.isprintable() and not set(value) & set(" =\"'")
    return str(value) if plain else repr(value)


class Logs:
    """Logging that was set up; `close` writes what is waiting."""

    def __init__(self, format_: str, level: str, node_id: int, *, of_grpc: bool = False) -> None:
        """Send every logger's events of at least this level ("debug" to "error") to standard
        error, as "text" or "json". `of_grpc`: also the handshakes that fail at gRPC's listeners."""
        self._of_grpc = ExitStack()
        if of_grpc:
            self._of_grpc.enter_context(handshake_failures_logged())
        output = logging.StreamHandler(sys.stderr)
        output.setFormatter(
            EventFormatter(node_id, as_json=format_ == "json", colored=sys.stderr.isatty())
        )
        waiting: queue.Queue[Any] = queue.Queue(EVENTS_WAITING_MAX)
        self._handler = _DroppingHandler(waiting)
        self._listener = _PatientListener(waiting, output)
        root = logging.getLogger()
        root.addHandler(self._handler)
        root.setLevel(level.upper())
        self._listener.start()

    def close(self) -> None:
        """Write what is waiting, and stop."""
        self._of_grpc.close()
        root = logging.getLogger()
        if self._handler.dropped:
            logging.getLogger(__name__).warning(
                "log_events_dropped", extra={"dropped": self._handler.dropped}
            )
        root.removeHandler(self._handler)
        # An output that does not move at all keeps what waits; the process ends without it.
        with suppress(queue.Full):
            self._listener.stop()
