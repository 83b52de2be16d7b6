"""Writes a server's log to standard error, one event per line, without blocking the event loop.

Node code uses the standard `logging` module, with the event's name as the message and its fields in
`extra`. A separate thread formats them as JSON or text. If that thread falls EVENTS_WAITING_MAX
events behind, further events are counted and dropped, because a blocked terminal must not stop a
node.

No code logs a secret on purpose. As a safeguard, fields are redacted by name. Tokens, private keys
and passwords in URLs are also redacted by pattern, even in tracebacks.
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

from streamlog.adapters.grpc.handshake_log import logging_handshake_failures
from streamlog.model.redaction import REDACTED, redact_urls

EVENTS_WAITING_MAX = 10_000
STOP_TIMEOUT_SECONDS = 5.0
_STANDARD_RECORD_ATTRIBUTES: Final = frozenset(
    {*vars(logging.makeLogRecord({})), "message", "asctime"}
)
"""Attributes of a log record that did not come from `extra`."""
_COLORS: Final = {"debug": 32, "info": 32, "warning": 33, "error": 31, "critical": 31}
"""The ANSI color code of each level."""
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
    """Queues log records without formatting them, and drops them when the queue is full."""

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


class _BoundedQueueListener(QueueListener):
    """A `QueueListener` whose `stop` waits for room in a full queue, instead of failing at once."""

    def __init__(self, waiting: queue.Queue[Any], output: logging.Handler) -> None:
        super().__init__(waiting, output)
        self._record_queue = waiting

    def enqueue_sentinel(self) -> None:
        self._record_queue.put(None, timeout=STOP_TIMEOUT_SECONDS)


class LogEventFormatter(logging.Formatter):
    """Formats an event as one JSON object, or as a line of text followed by any traceback."""

    def __init__(self, node_id: int, *, as_json: bool, colored: bool = False) -> None:
        super().__init__()
        self._node_id = node_id
        self._as_json = as_json
        self._colored = colored

    def format(self, record: logging.LogRecord) -> str:
        event = redacted(record.getMessage())
        level = record.levelname.lower()
        values = {
            name: value
            for name, value in vars(record).items()
            if name not in _STANDARD_RECORD_ATTRIBUTES
        }
        values = redacted(values)
        time = datetime.fromtimestamp(record.created, UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        failure = record.exc_info if record.exc_info and record.exc_info[0] else None
        if self._as_json:
            content = {"event": event, "level": level, "logger": record.name, **values}
            content |= {"timestamp": time, "node": self._node_id}
            if failure is not None:
                content["exception"] = redacted(self.formatException(failure))
            return json.dumps(content, default=lambda value: redacted(str(value)))
        fields = sorted({**values, "node": self._node_id}.items())
        color_code = bold_code = reset_code = ""
        if self._colored:
            color_code = f"\x1b[{_COLORS.get(level, 0)}m"
            bold_code = "\x1b[1m"
            reset_code = "\x1b[0m"
        line = f"{time} [{color_code}{level:<9}{reset_code}] {bold_code}{event:<30}{reset_code} [{record.name}] "
        line += " ".join(f"{name}={_field_text(value)}" for name, value in fields)
        text = line if failure is None else f"{line}\n{self.formatException(failure)}"
        return _redacted_text(text)


def redacted(value: Any) -> Any:
    """Return a value for the log with its passwords, tokens, private keys and URL credentials masked."""
    match value:
        case str():
            return _redacted_text(value)
        case Mapping():
            return {
                redacted(name): REDACTED
                if _SECRET_NAME.search(str(name))
                else redacted(field_value)
                for name, field_value in value.items()
            }
        case list():
            return list(map(redacted, value))
        case tuple():
            return tuple(map(redacted, value))
        case _:
            return value


def _redacted_text(text: str) -> str:
    return _SECRET_TEXT.sub(REDACTED, redact_urls(text))


def _field_text(value: object) -> str:
    """Format a field's value, with quotes unless it is a single word."""
    is_single_word = (
        isinstance(value, str) and value.isprintable() and not set(value) & set(" =\"'")
    )
    return str(value) if is_single_word else repr(value)


class ProcessLogging:
    """Sets up the process's logging. Call `close` to flush it."""

    def __init__(self, format_: str, level: str, node_id: int, *, of_grpc: bool = False) -> None:
        """Send all events of `level` ("debug" to "error") and above to standard error.

        `format_` is "text" or "json". With `of_grpc`, failed handshakes at gRPC's listeners are
        logged too.
        """
        self._grpc_log_capture = ExitStack()
        if of_grpc:
            self._grpc_log_capture.enter_context(logging_handshake_failures())
        stderr_handler = logging.StreamHandler(sys.stderr)
        stderr_handler.setFormatter(
            LogEventFormatter(node_id, as_json=format_ == "json", colored=sys.stderr.isatty())
        )
        event_queue: queue.Queue[Any] = queue.Queue(EVENTS_WAITING_MAX)
        self._handler = _DroppingHandler(event_queue)
        self._listener = _BoundedQueueListener(event_queue, stderr_handler)
        root_logger = logging.getLogger()
        root_logger.addHandler(self._handler)
        root_logger.setLevel(level.upper())
        self._listener.start()

    def close(self) -> None:
        """Write the queued log events, and stop the logging thread."""
        self._grpc_log_capture.close()
        root_logger = logging.getLogger()
        if self._handler.dropped:
            logging.getLogger(__name__).warning(
                "log_events_dropped", extra={"dropped": self._handler.dropped}
            )
        root_logger.removeHandler(self._handler)
        # If the output is blocked, the process ends without writing the queued events.
        with suppress(queue.Full):
            self._listener.stop()
