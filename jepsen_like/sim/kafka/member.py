"""This module holds what the members of both of Kafka's consumer group protocols share.

They find the coordinator, fetch offsets and commit. Like a rude `raw_member`, they read nothing,
and also commit lost partitions under their old epochs. The history records a generation as an
epoch, and a grant as the epoch at which the member got the partition.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Final

from jepsen_like.sim.clients.group_member import TOPIC, Temper
from jepsen_like.sim.clients.group_tap import GroupTap
from jepsen_like.sim.kafka.client import BACKOFF_S, NO_NODE, KafkaClient, expect
from jepsen_like.task_group import OrderedTaskGroup
from streamlog.protocols.kafka.codec import Message
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages.find_coordinator import FindCoordinatorRequest
from streamlog.protocols.kafka.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from streamlog.protocols.kafka.messages.offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
)

OUTDATED: Final = (
    ErrorCode.UNKNOWN_MEMBER_ID,
    ErrorCode.ILLEGAL_GENERATION,
    ErrorCode.REBALANCE_IN_PROGRESS,
    ErrorCode.FENCED_MEMBER_EPOCH,
)
_UNAVAILABLE: Final = (
    ErrorCode.NOT_COORDINATOR,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
)


@dataclass(slots=True)
class _Holding:
    partition: int
    member_id: str
    grant: int
    epoch: int
    position: int | None = None
    committed: int = 0


class KafkaMember(ABC):
    """This base class implements `group_member.GroupMember` over Kafka's protocol."""

    def __init__(self, temper: Temper, client: KafkaClient, tap: GroupTap) -> None:
        self.going = False
        self.hung_until_ms = float("-inf")
        self.defects: list[str] = []
        self.member_id = ""
        self.held: dict[int, _Holding] = {}
        self._temper, self._client, self._tap = temper, client, tap
        self._instance_id = temper.instance_id or None
        self._epoch = 0
        self._by_pattern = bool(temper.pattern)
        self._coordinator = NO_NODE
        self._former: deque[_Holding] = deque(maxlen=5)

    def change_subscription(self) -> None:
        self._by_pattern = not self._by_pattern

    @abstractmethod
    async def _take_part(self) -> None:
        """Send a heartbeat, or join the consumer group."""

    @abstractmethod
    async def _leave(self) -> None:
        """Try once to leave the consumer group."""

    async def run(self) -> None:
        """Take part in the consumer group until the member is asked to leave. Raises Fatal."""
        client, rng = self._client, self._client.rng
        async with OrderedTaskGroup() as tasks:
            watching = tasks.create_task(client.watch_metadata())
            while not self.going:
                if client.leaders and self._tap.clock.monotonic_ms() >= self.hung_until_ms:
                    self._tap.topic_id = int.from_bytes(client.topic_id[8:])
                    await self._work()
                    await self._take_part()
                await asyncio.sleep(self._temper.tick_ms * (0.5 + rng.random()) / 1000)
            await self._give_up(list(self.held))
            if self.member_id:
                await self._leave()
            watching.cancel()

    async def _ask(self, body: Message, wait_s: float = 0.0) -> Any:
        """Return the coordinator's response, or None if none came. `wait_s` extends the timeout."""
        client = self._client
        while self._coordinator == NO_NODE:
            request = FindCoordinatorRequest(coordinator_keys=[self._temper.group])
            (found,) = (await client.ask_any(request)).coordinators
            if expect(found.error_code, "FindCoordinator", _UNAVAILABLE):
                self._coordinator = found.node_id
                client.addresses[found.node_id] = f"{found.host}:{found.port}"
            else:
                await asyncio.sleep(BACKOFF_S)
        return await client.connection(self._coordinator).send(body, client.timeout_s + wait_s)

    def _code(self, answer: Any, *tolerated: int) -> int:
        """Return the error code of a response or of a part of one. Raises Fatal if not tolerated."""
        code: int = answer.error_code if answer else ErrorCode.COORDINATOR_NOT_AVAILABLE
        if code in _UNAVAILABLE:
            self._coordinator = NO_NODE
        elif code:
            expect(code, repr(answer), tolerated)
        return code

    def _named(self, held: _Holding) -> dict[str, Any]:
        """Return the fields that identify a held partition in the history.

        A static member is named by its instance id, because it may continue in its predecessor's
        generation. The epoch is lowered by one, because under KIP-848 the next owner may begin in
        the epoch in which this one gives up.
        """
        member, epoch = self._instance_id or held.member_id, max(held.grant, held.epoch - 1)
        return {"group": self._temper.group, "member": member, "grant": held.grant, "epoch": epoch}

    def _own(self, partitions: Iterable[int]) -> None:
        """Hold these partitions at the current epoch, and record that.

        In runs with resets, only the grant is recorded, because a reset takes partitions away
        before the member knows it.
        """
        resets = "reset offsets" in self._client.options.faults
        for number in partitions:
            held = self.held.setdefault(number, _Holding(number, self.member_id, self._epoch, 0))
            if held.epoch != self._epoch:
                held.epoch = self._epoch
                if held.epoch == held.grant or not resets:
                    self._happened("own", held)

    def _happened(self, what: Any, held: _Holding, **told: int) -> None:
        recorder = self._tap.recorder
        recorder.happened(self._tap.process, what, held.partition, **self._named(held), **told)

    async def _give_up(self, partitions: list[int]) -> None:
        """Release these partitions, with a last commit."""
        lost = [self.held.pop(number) for number in partitions]
        self._former.extend(held for held in lost if held.position)
        await self._commit(lost)

    async def _work(self) -> None:
        rng, holdings = self._client.rng, list(self.held.values())
        if unplaced := [held for held in holdings if held.position is None]:
            await self._fetch_offsets(unplaced)
        for held in holdings:
            there = self._tap.recorder.ends.get(held.partition, 0)
            if (start := held.position) is not None and start < there:
                held.position = min(there, start + rng.choice([3, 30, 1_000]))
                self._happened("done", held, offset=start, end=held.position)
        if rng.random() < (0.4 if any(h.position != h.committed for h in holdings) else 0.05):
            await self._commit(holdings)
        if self._former and rng.random() < 0.2:
            await self._commit([rng.choice(self._former)])

    async def _fetch_offsets(self, holdings: list[_Holding]) -> None:
        recorder, process = self._tap.recorder, self._tap.process
        reads = [
            recorder.invoke(process, "committed", held.partition, **self._named(held))
            for held in holdings
        ]
        topics = [OffsetFetchRequestTopics(TOPIC, [held.partition for held in holdings])]
        group = OffsetFetchRequestGroup(self._temper.group, topics=topics)
        response = await self._ask(OffsetFetchRequest(groups=[group], require_stable=True))
        if not self._code(response and response.groups[0]):
            answers = response.groups[0].topics[0].partitions
            for held, read, answer in zip(holdings, reads, answers, strict=True):
                expect(answer.error_code, "OffsetFetch")
                recorder.ok(read, offset=answer.committed_offset)
                held.position = held.committed = max(0, answer.committed_offset)

    async def _commit(self, holdings: list[_Holding]) -> None:
        """Commit the positions of holdings that share one member id and epoch."""
        recorder, process = self._tap.recorder, self._tap.process
        if not (holdings := [held for held in holdings if held.position]):
            return
        epoch, member_id = holdings[0].epoch, holdings[0].member_id
        commits = [
            recorder.invoke(process, "commit", h.partition, offset=h.position, **self._named(h))
            for h in holdings
        ]
        offsets = [OffsetCommitRequestPartition(each.partition, each.offset) for each in commits]
        request = OffsetCommitRequest(self._temper.group, epoch, member_id, self._instance_id)
        request.topics = [OffsetCommitRequestTopic(TOPIC, offsets)]
        response = await self._ask(request)
        answers = response.topics[0].partitions if response else [None] * len(commits)
        for held, commit, answer in zip(holdings, commits, answers, strict=True):
            if not (code := self._code(answer, *OUTDATED, ErrorCode.FENCED_INSTANCE_ID)):
                held.committed = commit.offset
                recorder.ok(commit)
            else:
                end = recorder.info if code in _UNAVAILABLE else recorder.fail
                end(commit, ErrorCode(code).name)
