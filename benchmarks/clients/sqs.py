"""This client sends, receives and deletes SQS messages in batches of ten.

It speaks SQS's JSON protocol over plain HTTP, because an AWS SDK would use more CPU than the servers.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from http.client import HTTPConnection
from typing import Any

from benchmarks.clients.process import Figures, main
from benchmarks.events import json_events
from benchmarks.processes import cpu_seconds, stopwatch

BATCH = 10
PATIENCE_S = 20


class Worker:
    """A worker has one connection, and makes one call at a time."""

    def __init__(self, address: str, queue: str, bodies: Sequence[str]) -> None:
        self._connection = HTTPConnection(address, timeout=2 * PATIENCE_S)
        self._bodies = bodies
        self._url = self.call("CreateQueue", QueueName=queue)["QueueUrl"]
        self.sent: set[str] = set()
        self.deleted: set[str] = set()

    def call(self, action: str, **fields: object) -> Any:
        """Return the response. Raises RuntimeError if the call or one of its entries fails."""
        headers = {
            "Content-Type": "application/x-amz-json-1.0",
            "X-Amz-Target": f"AmazonSQS.{action}",
        }
        self._connection.request("POST", "/", json.dumps(fields).encode(), headers)
        response = self._connection.getresponse()
        body = response.read()
        if response.status != HTTPStatus.OK or (answer := json.loads(body or "{}")).get("Failed"):
            raise RuntimeError(f"{action} failed: {body[:300]!r}")
        return answer

    def send(self, batches: int) -> None:
        """Send this many full batches."""
        for _ in range(batches):
            first = len(self.sent) % (len(self._bodies) - BATCH)
            entries = [{"Id": str(n), "MessageBody": self._bodies[first + n]} for n in range(BATCH)]
            answer = self.call("SendMessageBatch", QueueUrl=self._url, Entries=entries)
            self.sent.update(each["MessageId"] for each in answer["Successful"])

    def drain(self, batches: int) -> None:
        """Receive and delete as many messages as this many full batches have."""
        left = batches * BATCH
        while left:
            asked = {"MaxNumberOfMessages": min(BATCH, left), "WaitTimeSeconds": PATIENCE_S}
            messages = self.call("ReceiveMessage", QueueUrl=self._url, **asked).get("Messages")
            if not messages:
                raise RuntimeError(f"{left} messages did not arrive")
            entries = [
                {"Id": str(n), "ReceiptHandle": each["ReceiptHandle"]}
                for n, each in enumerate(messages)
            ]
            self.call("DeleteMessageBatch", QueueUrl=self._url, Entries=entries)
            self.deleted.update(each["MessageId"] for each in messages)
            left -= len(messages)

    def delete_queue(self) -> None:
        """Delete the queue and its topic."""
        self.call("DeleteQueue", QueueUrl=self._url)


def rate(
    address: str, queue: str, workers: int, messages: int, pids: Sequence[int], gateway_pid: int
) -> Figures:
    """Fill a new queue and then empty it, after doing so untimed with a tenth of the messages."""
    bodies = [each.decode() for each in json_events()]
    crew = [Worker(address, queue, bodies) for _ in range(workers)]

    def timed(prefix: str, work: Callable[[Worker, int], None], batches: int) -> Figures:
        count, gateway_s, stop = (
            batches * BATCH * workers,
            cpu_seconds([gateway_pid]),
            stopwatch(pids),
        )
        with ThreadPoolExecutor(workers) as threads:
            list(threads.map(work, crew, [batches] * workers))
        found = stop(count)
        found["gateway_cpu_us"] = (cpu_seconds([gateway_pid]) - gateway_s) / count * 1e6
        return {prefix + name: value for name, value in found.items()}

    for share in messages // 10, messages:
        batches = max(1, share // (BATCH * workers))
        figures = timed("send_", Worker.send, batches) | timed("", Worker.drain, batches)
    if {id_ for each in crew for id_ in each.sent} != {
        id_ for each in crew for id_ in each.deleted
    }:
        raise RuntimeError("the messages that were received are not those that were sent")
    crew[0].delete_queue()
    return figures


if __name__ == "__main__":
    main(rate)
