"""These clients of a real cluster compete for one partition's end and for one topic's name.

They run until they are asked to stop, and record their requests and responses. An error that does
not reveal the outcome leaves an operation's result unknown. The caller injects the faults.
"""

from __future__ import annotations

import asyncio
import random
from dataclasses import dataclass, field
from typing import Final

from google.protobuf.message import Message

from jepsen_like.checkers.recording import Recording
from jepsen_like.linearizability.operations import Outcome, Timed
from streamlog.client import Admin, ClientError, ConditionFailed, Producer
from streamlog.client.connections.connection import NodeConnection, NodeConnectionPool
from streamlog.client.connections.real_environment import real_environment
from streamlog.model.errors import Reason
from streamlog.v1 import admin_service_pb2 as pb

SETTING: Final = "retention.ms"
CALL_MS: Final = 4_000
PAUSE_S_MAX: Final = 0.03
DELIVERY_MS: Final = (100, 5_000)
"""The delivery timeouts. One is shorter than an election, so that outcomes stay unknown. The other
is longer, so that the same batch is sent again.
"""
_TELLING: Final = {
    Reason.TOPIC_EXISTS.name: ("create",),
    Reason.UNKNOWN_TOPIC.name: ("alter", "delete", "inspect"),
}
"""The refusals that reveal whether the topic exists, each with the operations that can get it."""


class Ending:
    """This shared object signals the clients to stop, and counts their progress."""

    def __init__(self) -> None:
        self.ended = False
        self.succeeded = 0
        """The number of operations that have succeeded."""

    async def until(self, more: int) -> None:
        """Wait until `more` further operations have succeeded."""
        wanted = self.succeeded + more
        while self.succeeded < wanted:
            await asyncio.sleep(0.02)


async def append_conditionally(
    name: str,
    bootstrap: str,
    topic: str,
    recording: Recording,
    ending: Ending,
    rng: random.Random,
) -> None:
    """Append single records to partition 0, each on the condition that the log ends as expected.

    A refusal reveals the actual end. One record in ten is sent without a condition.
    """
    end, number = 0, 0
    async with Producer(
        bootstrap,
        linger_ms=0,
        delivery_timeout_ms=rng.choice(DELIVERY_MS),
        request_timeout_ms=1_000,
    ) as producer:
        while not ending.ended:
            value, number = f"{name}-{number}", number + 1
            expected = None if rng.random() < 0.1 else end
            sent = recording.invoke(
                name,
                "send",
                0,
                value=value,
                idempotent=True,
                expected=-1 if expected is None else expected,
            )
            try:
                stored = await producer.append_batch(
                    topic, 0, [value.encode()], expected_end_offset=expected
                )
            except ClientError as error:
                if isinstance(error, ConditionFailed):
                    end = int(error.metadata["end_offset"])
                if error.indefinite:  # Even a refusal: an earlier attempt may have been stored.
                    recording.info(sent, str(error))
                elif isinstance(error, ConditionFailed):
                    recording.fail(sent, str(error), end=end)
                else:
                    recording.fail(sent, str(error))
            else:
                recording.ok(sent, offset=stored.offset)
                end = stored.offset + 1
                ending.succeeded += 1
            await asyncio.sleep(PAUSE_S_MAX * rng.random())


async def watch_end(
    name: str,
    bootstrap: str,
    topic: str,
    recording: Recording,
    ending: Ending,
    rng: random.Random,
) -> None:
    """Ask repeatedly for the end of partition 0, and record the responses."""
    async with Admin(bootstrap) as admin:
        while not ending.ended:
            asked = recording.invoke(name, "end", 0)
            try:
                found = await admin.list_offsets([(topic, 0)], "latest")
            except ClientError as error:
                recording.info(asked, str(error))
            else:
                (told,) = found.values()
                recording.ok(asked, end=told.offset)
                ending.succeeded += 1
            await asyncio.sleep(PAUSE_S_MAX * rng.random())


@dataclass(slots=True)
class TopicRecording:
    """This class records the operations on one topic name, with a counter instead of a clock.

    Invariant: every moment is used once.
    """

    name: str
    operations: list[Timed] = field(default_factory=list)
    moments: int = 0

    def moment(self) -> int:
        """Return the next moment."""
        self.moments += 1
        return self.moments

    def ended(self, process: str, what: str, call: int, outcome: Outcome, value: str) -> None:
        """Record the outcome of an operation that was called at the moment `call`."""
        self.operations.append(
            Timed(
                line=len(self.operations) + 1,
                key=self.name,
                process=process,
                call=call,
                returned=self.moment(),
                what=what,
                outcome=outcome,
                value=value,
            )
        )


class TopicClient:
    """This client creates, alters, deletes and inspects one topic.

    Each operation is a single call to one node, so an unanswered call is immediately known to have
    an unknown outcome. To inspect the topic, the client validates an empty change, which the
    metadata's leader answers. DescribeTopic would return the answering node's view, which may be
    stale.
    """

    def __init__(
        self, process: str, recording: TopicRecording, ending: Ending, rng: random.Random
    ) -> None:
        self._process = process
        self._recording = recording
        self._ending = ending
        self._rng = rng
        self._values = 0

    async def work(self, addresses: list[str]) -> None:
        """Send random operations to random nodes until the client is asked to stop."""
        connections = NodeConnectionPool(real_environment())
        try:
            while not self._ending.ended:
                node = connections.to(self._rng.choice(addresses))
                what = self._rng.choice(
                    ["create", "alter", "alter", "delete", "inspect", "inspect"]
                )
                await self._do(node, what)
                await asyncio.sleep(PAUSE_S_MAX * self._rng.random())
        finally:
            await connections.close()

    async def _do(self, node: NodeConnection, what: str) -> None:
        value = ""
        if what in {"create", "alter"}:
            self._values += 1
            value = str(1_000_000 * (1 + int(self._process)) + self._values)
        call = self._recording.moment()
        try:
            seen = await self._call(node, what, value)
        except ClientError as error:
            if what in _TELLING.get(error.reason, ()):
                self._recording.ended(self._process, what, call, "refused", value)
            elif error.indefinite and what != "inspect":
                self._recording.ended(self._process, what, call, "open", value)
        else:
            self._recording.ended(self._process, what, call, "ok", seen)
            self._ending.succeeded += 1

    async def _call(self, node: NodeConnection, what: str, value: str) -> str:
        """Make one call, and return the value that it read or wrote. Raises ClientError."""
        name = self._recording.name
        if what == "inspect":
            asked = pb.AlterTopicRequest(name=name, validate_only=True)
            answer = await node.unary(asked, pb.AlterTopicResponse, CALL_MS)
            return answer.config.get(SETTING, "")
        request: Message
        if what == "create":
            request = pb.CreateTopicRequest(
                name=name, partition_count=1, replication_factor=1, config={SETTING: value}
            )
            await node.unary(request, pb.CreateTopicResponse, CALL_MS)
        elif what == "alter":
            request = pb.AlterTopicRequest(name=name, set={SETTING: value})
            await node.unary(request, pb.AlterTopicResponse, CALL_MS)
        else:
            request = pb.DeleteTopicRequest(name=name)
            await node.unary(request, pb.DeleteTopicResponse, CALL_MS)
        return value
