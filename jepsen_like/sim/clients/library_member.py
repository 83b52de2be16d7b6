"""This member uses the client library's Consumer, as an application does.

It reads in every way that the library offers, spends some time on the records, and records what it
received and what it finished. It also checks the library's own promises:

- The library delivers no record of a partition that it gave up or lost.
- It delivers nothing while its session may have expired, even if the process was paused in the
  middle of a batch.
- It never moves a committed offset back.

Invariant: `_positions` holds how far the application has processed each partition, per member id
and grant.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from jepsen_like.access.load import is_defect
from jepsen_like.sim.clients.group_member import PATTERN, TOPIC, Temper
from jepsen_like.sim.clients.group_tap import GroupTap, Part
from jepsen_like.sim.clients.recorder import name_of
from streamlog.client.consume.consumer import Consumer
from streamlog.client.errors import ClientDefect, ClientError
from streamlog.client.records import ConsumerRecord
from streamlog.client.transport import Environment

POLL_MS: Final = 200
WORK_S: Final = 0.02
"""The longest time that the member spends on one poll's records."""
BY_HAND_TOO: Final = 0.3
"""The probability that a member with automatic commits also tries a manual commit."""
AGAIN_S: Final = 0.2
"""The pause after an error."""
CLOCK_SLACK_MS: Final = 1.0


@dataclass(slots=True)
class _Through:
    member: str
    grant: int
    start: int
    """The offset below which everything is processed. Records from here to `end` are in progress.
    """
    end: int


class LibraryMember:
    """This `group_member.GroupMember` runs a Consumer of the client library."""

    def __init__(
        self,
        temper: Temper,
        bootstrap: str,
        environment: Environment,
        tap: GroupTap,
        rng: random.Random,
    ) -> None:
        self.going = False
        self.hung_until_ms = float("-inf")
        self.defects = tap.defects
        self._temper, self._bootstrap, self._environment = temper, bootstrap, environment
        self._tap, self._rng = tap, rng
        self._by_pattern = bool(temper.pattern)
        self._subscribe_due = False
        self._in_hand: dict[int, _Through] = {}
        self._positions: dict[tuple[str, int, int], int] = {}
        """The end of the processed records, by member id, partition and grant."""

    @property
    def member_id(self) -> str:
        """The id under which the member last joined."""
        part = self._tap.part
        return "" if part is None else part.member_id

    def change_subscription(self) -> None:
        self._by_pattern = not self._by_pattern
        self._subscribe_due = True

    async def run(self) -> None:
        """Run one Consumer after another until the member is asked to leave."""
        while not self.going:
            try:
                async with self._consumer() as consumer:
                    await self._consume(consumer)
                    self._in_hand_is_done()
            except ClientError as error:
                self._look_at(error)
                await asyncio.sleep(AGAIN_S)

    def _consumer(self) -> Consumer:
        temper, rng = self._temper, self._rng
        self._subscribe_due = False
        self._automatic = rng.random() < 0.6
        self._way = rng.choice(["many", "many", "one", "iterate"])
        return Consumer(
            self._bootstrap,
            group=temper.group,
            topics=() if self._by_pattern else (TOPIC,),
            pattern=PATTERN if self._by_pattern else "",
            instance_id=temper.instance_id,
            assignor=temper.assignor,
            session_timeout_ms=temper.session_ms,
            rebalance_timeout_ms=temper.rebalance_ms,
            auto_commit_ms=rng.choice([100, 500]) if self._automatic else None,
            max_wait_ms=POLL_MS,
            environment=self._environment,
        )

    async def _consume(self, consumer: Consumer) -> None:
        """Consume until the member is asked to leave or the Consumer fails permanently."""
        while not self.going:
            try:
                if self._subscribe_due:
                    self._subscribe_due = False
                    await consumer.subscribe(
                        topics=[] if self._by_pattern else [TOPIC],
                        pattern=PATTERN if self._by_pattern else "",
                    )
                await self._read(consumer)
                if not self._automatic or self._rng.random() < BY_HAND_TOO:
                    await self._commit(consumer)
                    await self._work()  # It need not ask for more at once.
            except ClientError as error:
                self._look_at(error)
                if error.fatal or not error.retriable:
                    return
                await asyncio.sleep(AGAIN_S)

    async def _read(self, consumer: Consumer) -> None:
        """Read and process some records, in the way that was chosen for this Consumer."""
        rng = self._rng
        self._in_hand_is_done()
        if self._way == "many":
            polled = await consumer.getmany(
                max_records=rng.choice([1, 10, 1_000]), timeout_ms=POLL_MS
            )
            for topic_partition, records in polled.items():
                self._handed(topic_partition.partition, records)
        elif self._way == "one":
            record = await consumer.getone(timeout_ms=POLL_MS)
            if record is not None:
                self._handed(record.partition, [record])
        else:
            taken = rng.choice([1, 10, 50])
            records_of_one = await consumer.next_records(timeout_ms=POLL_MS)
            for record in records_of_one or ():
                self._in_hand_is_done()
                self._handed(record.partition, [record])
                taken -= 1
                if taken <= 0:
                    break
            else:
                self._in_hand_is_done()  # Asking for another record finishes the last one.
        await self._work()

    async def _work(self) -> None:
        """Spend some time on the current records, and wait out a hang."""
        await asyncio.sleep(WORK_S * self._rng.random())
        while (left_ms := self.hung_until_ms - self._now_ms()) > 0:
            await asyncio.sleep(left_ms / 1000)

    async def _commit(self, consumer: Consumer) -> None:
        """Randomly commit the processed records, commit them without waiting, or do nothing."""
        chance = self._rng.random()
        if chance < 0.3:
            self._in_hand_is_done()
            await consumer.commit()
        elif chance < 0.6:
            self._in_hand_is_done()
            consumer.commit_nowait()

    # Recording.

    def _handed(self, number: int, records: Sequence[ConsumerRecord]) -> None:
        tap, part = self._tap, self._tap.part
        assert part is not None
        got = tuple((record.offset, name_of(record.value)) for record in records)
        grant = part.held.get(number, part.revoking.get(number, 0))
        tap.recorder.happened(
            tap.process,
            "poll",
            number,
            records=got,
            group=part.group,
            member=part.member_id,
            grant=grant,
        )
        self._judge(part, number, grant)
        known = self._positions.get((part.member_id, number, grant))
        start = part.starts.get(number, 0) if known is None else known
        self._in_hand[number] = _Through(part.member_id, grant, start, got[-1][0] + 1)

    def _judge(self, part: Part, number: int, grant: int) -> None:
        who = f"{self._tap.process} ({part.member_id})"
        if not grant:
            self.defects.append(f"{who} handed out records of {number}, which it does not own")
        unconfirmed_ms = part.unconfirmed_ms(self._now_ms())
        if unconfirmed_ms > part.session_timeout_ms + CLOCK_SLACK_MS:
            self.defects.append(
                f"{who} handed out records of {number} when nothing had confirmed its session for"
                f" {unconfirmed_ms:.0f} of {part.session_timeout_ms} ms"
            )

    def _in_hand_is_done(self) -> None:
        in_hand, self._in_hand = self._in_hand, {}
        for number, through in in_hand.items():
            self._positions[through.member, number, through.grant] = through.end
            self._tap.recorder.happened(
                self._tap.process,
                "done",
                number,
                offset=through.start,
                end=through.end,
                group=self._temper.group,
                member=through.member,
                grant=through.grant,
            )

    def _look_at(self, error: ClientError) -> None:
        if isinstance(error, ClientDefect) or is_defect(error):
            self.defects.append(f"{self._tap.process} was told: {error!r}")

    def _now_ms(self) -> float:
        return self._environment.clock.monotonic_ms()
