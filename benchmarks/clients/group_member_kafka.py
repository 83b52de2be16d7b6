"""This process runs confluent-kafka consumers, and reports as `groups.members` describes.

Usage: python -m benchmarks.clients.group_member_kafka BOOTSTRAP GROUP TOPIC NAMES COUNT PROTOCOL
           SESSION_MS AUTO_COMMIT
PROTOCOL is "classic" or "consumer" (KIP-848), which uses the consumer group's session timeout.
"""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Callable
from typing import Any

from confluent_kafka import Consumer, TopicPartition

from benchmarks.groups.members import COMMITS_WARM_UP_S, line

POLL_S = 0.5


class Member:
    """A member is one consumer, with a thread that polls it."""

    def __init__(self, name: str, topic: str, settings: dict[str, Any]) -> None:
        self._name, self._topic, self._settings = name, topic, settings
        self._leaving, self._committing = threading.Event(), threading.Event()
        self._mine: dict[int, None] = {}
        self._timed_from_s = self._timed_until_s = 0.0
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)

    def start(self) -> None:
        """Join the consumer group."""
        self._thread.start()

    def leave(self) -> None:
        """Leave the consumer group gracefully."""
        self._leaving.set()

    def commit(self, seconds: float) -> None:
        """Start committing offsets, each after the previous commit has succeeded."""
        self._timed_from_s = time.monotonic() + COMMITS_WARM_UP_S
        self._timed_until_s = self._timed_from_s + seconds
        self._committing.set()

    def _run(self) -> None:
        say("joining", self._name)
        consumer = Consumer({**self._settings, "client.id": self._name})
        consumer.subscribe(
            [self._topic],
            on_assign=self._assigned,
            on_revoke=self._revoked,
            on_lost=self._revoked,
        )
        while not self._leaving.is_set():
            if self._committing.is_set():
                self._committing.clear()
                self._commit(consumer)
            message = consumer.poll(POLL_S)
            if message is not None and message.error() is None:
                value = (message.value() or b"0").decode()
                say("read", self._name, message.partition(), value)
        say("leaving", self._name)
        consumer.close()

    def _commit(self, consumer: Consumer) -> None:
        partition = next(iter(self._mine))
        count = offset = 0
        while (now_s := time.monotonic()) < self._timed_until_s:
            offset += 1
            count += now_s >= self._timed_from_s
            consumer.commit(
                offsets=[TopicPartition(self._topic, partition, offset)], asynchronous=False
            )
        (stored,) = consumer.committed([TopicPartition(self._topic, partition)])
        say("committed", self._name, count, offset, stored.offset)

    def _assigned(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        numbers = [each.partition for each in partitions]
        self._mine.update(dict.fromkeys(numbers))
        say("assigned", self._name, *numbers)

    def _revoked(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        numbers = [each.partition for each in partitions]
        for number in numbers:
            self._mine.pop(number, None)
        say("revoked", self._name, *numbers)


_OUTPUT = threading.Lock()


def say(kind: str, *words: object) -> None:
    """Write a line to the process that measures."""
    with _OUTPUT:
        sys.stdout.write(line(kind, *words))
        sys.stdout.flush()


def main() -> None:
    """Follow the commands on standard input until it ends."""
    bootstrap, group, topic, names, count, protocol, session_ms, auto_commit = sys.argv[1:]
    settings: dict[str, Any] = {
        "bootstrap.servers": bootstrap,
        "group.id": group,
        "group.protocol": protocol,
        "auto.offset.reset": "earliest",
        "enable.auto.commit": auto_commit.lower(),
    }
    if protocol == "classic":
        settings["session.timeout.ms"] = int(session_ms)
    members = [Member(f"{names}-{number}", topic, settings) for number in range(int(count))]
    say("ready")
    acts: dict[str, Callable[..., None]] = {
        "go": Member.start,
        "leave": Member.leave,
        "commit": Member.commit,
    }
    for word, *numbers in map(str.split, sys.stdin):
        for member in members:
            acts[word](member, *map(float, numbers))


if __name__ == "__main__":
    main()
