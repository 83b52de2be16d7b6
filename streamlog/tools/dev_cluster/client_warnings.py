"""Finds the warnings about misconfigured Kafka clients in the logs of a local cluster.

Such a client only reports a timeout or a disconnection. The node knows the cause, but the user of
`streamlog dev` does not see its log.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

READ_BYTES_MAX: Final = 1 << 20
"""The most bytes that one check for new warnings reads from each node's log file."""
WARNINGS_MAX: Final = 100
_WARNING: Final = re.compile(
    r'(?:\S+ \[warning *\] |\{"event": ")(kafka_client_at_grpc_port|kafka_topic_not_created)\b'
)
"""Matches the start of a warning about a Kafka client in a node's log, in the text or the JSON format."""
_TOPIC: Final = re.compile(r'(?: topic=|"topic": )(\S+)')


class KafkaClientWarningReader:
    """Follows the nodes' log files for warnings about misconfigured Kafka clients.

    Lines that were logged before this object was created are ignored.
    """

    def __init__(self, logs: Iterable[Path]) -> None:
        self._read_positions = dict.fromkeys(logs, 0)
        self._reported_warning_keys: set[tuple[str, ...]] = set()
        for log_path in self._read_positions:
            with suppress(OSError):
                self._read_positions[log_path] = log_path.stat().st_size

    def read_new(self) -> list[str]:
        """Return the warnings logged since the last call, each prefixed with its log file's path.

        Each kind of warning is returned only once per topic.
        """
        warnings = []
        for log_path in self._read_positions:
            for line in self._new_lines(log_path):
                if (warning_match := _WARNING.match(line)) and len(
                    self._reported_warning_keys
                ) < WARNINGS_MAX:
                    warning_key = (warning_match[1], *_TOPIC.findall(line))
                    if warning_key not in self._reported_warning_keys:
                        self._reported_warning_keys.add(warning_key)
                        warnings.append(f"{log_path}: {line}")
        return warnings

    def _new_lines(self, log_path: Path) -> list[str]:
        try:
            with log_path.open("rb") as file:
                file.seek(self._read_positions[log_path])
                data = file.read(READ_BYTES_MAX)
        except OSError:
            return []
        if len(data) < READ_BYTES_MAX or b"\n" in data:
            data = data[: data.rfind(b"\n") + 1]  # The node is still writing the rest.
        self._read_positions[log_path] += len(data)
        return data.decode(errors="replace").splitlines()
