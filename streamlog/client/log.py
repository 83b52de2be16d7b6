"""The client's logger. The message of a log record is an event's name, and its values are attributes.

Python prints only the message if a program has not configured logging, and an event's name alone
helps nobody. In that case, the handler here prints warnings together with their values.
"""

from __future__ import annotations

import logging
from typing import Final

LOG: Final = logging.getLogger("streamlog.client")

_STANDARD_ATTRIBUTES: Final = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime"}


class _FormatterWithValues(logging.Formatter):
    """A log formatter that appends a record's `extra` fields, which Python's default format omits."""

    def formatMessage(self, record: logging.LogRecord) -> str:  # noqa: N802 - logging's name
        """Return the usual line, followed by `name=value` for each value."""
        formatted_values = (
            f"{name}={value!r}"
            for name, value in vars(record).items()
            if name not in _STANDARD_ATTRIBUTES
        )
        return " ".join([super().formatMessage(record), *formatted_values])


class _LastResortHandler(logging.Handler):
    """Prints the client's warnings with their fields if the program has configured no log handler.

    It takes the place of `logging.lastResort`, which would print only the event's name.
    """

    def emit(self, record: logging.LogRecord) -> None:
        is_only_handler = LOG.handlers == [self] and not (
            LOG.propagate and LOG.parent is not None and LOG.parent.hasHandlers()
        )
        last_resort_handler = logging.lastResort
        if (
            is_only_handler
            and last_resort_handler is not None
            and record.levelno >= last_resort_handler.level
        ):
            last_resort_handler.handle(logging.makeLogRecord({"msg": self.format(record)}))


_HANDLER: Final = _LastResortHandler()
_HANDLER.setFormatter(_FormatterWithValues("streamlog: %(message)s"))
LOG.addHandler(_HANDLER)
