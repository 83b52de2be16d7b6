"""These clusters look for work for their cleaners often, and report each pass from their logs."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

from benchmarks.peers.kafka import Kafka, KafkaWithShareGroups
from benchmarks.platform import Platform

CHECK_MS = 200
"""Both systems look this often for partitions that are due. Their defaults are 15 s and 30 s."""


class Pass(NamedTuple):
    """One pass of one node's cleaner. Times are Unix seconds."""

    begin_s: float
    end_s: float
    end_offset: int


class CleaningPlatform(Platform):
    """This cluster's cleaners have their default rate."""

    defaults: Mapping[str, str] = {
        "STREAMLOG_RETENTION_CHECK_MS": str(CHECK_MS),
        "STREAMLOG_LOG_FORMAT": "json",
    }

    async def delete_topic(self, topic: str) -> None:
        """Keep the topic. Deleting it would start a purge of the journals during a later turn."""

    def passes(self, topic: str) -> list[list[Pass]]:
        """Return each node's finished passes over the topic."""
        return [self._passes(self._cluster.log_of(node), topic) for node in self._cluster.addresses]

    @staticmethod
    def _passes(log: Path, topic: str) -> list[Pass]:
        found = []
        for line in re.findall(r"^(.*log_cleaned.*)\n", log.read_text(), re.MULTILINE):
            if (event := json.loads(line))["topic"] == topic:
                end_s = datetime.fromisoformat(event["timestamp"]).timestamp()
                found.append(Pass(end_s - event["duration_ms"] / 1e3, end_s, event["end"]))
        return found


class UnthrottledPlatform(CleaningPlatform):
    """This cluster's cleaners work as fast as they can, as Kafka's do by default."""

    defaults: Mapping[str, str] = {
        **CleaningPlatform.defaults,
        "STREAMLOG_CLEANER_BYTES_PER_SECOND": str(16 << 30),
    }


class CleaningKafka(Kafka):
    """Each broker has the default cleaner: one thread, 128 MiB for keys, and no limit on its rate."""

    settings: Mapping[str, object] = {
        "log.cleaner.backoff.ms": CHECK_MS,
        "log.segment.delete.delay.ms": KafkaWithShareGroups.settings["log.segment.delete.delay.ms"],
    }
    flags = (
        *Kafka.flags,
        f"-Dlog4j2.configurationFile={Path(__file__).with_name('cleaner_log.properties')}",
    )

    def __init__(self, directory: Path, nodes: int) -> None:
        super().__init__(directory, nodes)
        self.warmed_up: set[str | None] = set()
        """The cleaners have had an untimed pass over batches with these kinds of compression."""

    def passes(self, topic: str) -> list[list[Pass]]:
        """Return each broker's finished passes over the topic."""
        pattern = re.compile(
            rf"^(\d+) [^\n]*Beginning cleaning of log {topic}-0\b.*?"
            rf"^(\d+) [^\n]*\s*Log cleaner thread 0 cleaned log {topic}-0 \(dirty section = \[\d+, (\d+)",
            re.MULTILINE | re.DOTALL,
        )
        logs = ((self.directory / f"{number}.log").read_text() for number in self._addresses)
        return [
            [Pass(int(begin) / 1e3, int(end) / 1e3, int(offset)) for begin, end, offset in found]
            for found in map(pattern.findall, logs)
        ]
