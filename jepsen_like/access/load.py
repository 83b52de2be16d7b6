"""This module runs the clients of the access workload.

An administrator changes the policy, guests try it out, and an owner with fixed permissions writes
and reads throughout.

A change whose response was lost could take effect at any later time. Each change therefore also
removes a role of the owner that is named after the previous change, and adds one of its own. That
makes each change take effect exactly once, and in order.
"""

from __future__ import annotations

import asyncio
import itertools
import random
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final, TypeVar

from jepsen_like.access.policy import TOPIC, Credential, Policy, with_password
from jepsen_like.access.visit import REFUSALS, Partition, Visit
from jepsen_like.checkers.recording import Recording
from streamlog.client import Admin, ClientError, Consumer, Producer, TopicPartition
from streamlog.client.transport import Environment
from streamlog.model.access.entries import AccessEntry, Acl, Operation, ResourceType, RoleMember
from streamlog.model.errors import Reason

T = TypeVar("T")

OWNER: Final = "owner"
PAIR: Final = TopicPartition(TOPIC, 0)
GUESTS_AT_ONCE: Final = 2
VISIT_S: Final = (0.3, 2.5)
CHANGE_PAUSE_S_MAX: Final = 0.5
PAUSE_S: Final = 0.1


def is_defect(error: ClientError) -> bool:
    """Return whether no fault can explain this error for a client whose permissions are fixed."""
    return error.reason in (Reason.INTERNAL_ERROR.name, *REFUSALS)


class AccessLoad:
    """This class runs all the workload's clients on one loop. `checkers.check` checks their
    history.
    """

    def __init__(
        self,
        addresses: Mapping[int, str],
        admin: Credential,
        log_in: Callable[[Credential], Environment],
        recording: Recording,
        rng: random.Random,
    ) -> None:
        self.recording = recording
        self.working = True
        """Set this to False to end `work`."""
        self.changes: Counter[str] = Counter()
        """The number of changes that were made, by kind."""
        self.round_trips = 0
        """The number of records that the owner wrote and read back."""
        self.defects: list[str] = []
        self._addresses, self._bootstrap = addresses, ",".join(addresses.values())
        self._admin, self._owner = log_in(admin), log_in(with_password(OWNER)[1])
        self._log_in, self._rng = log_in, rng
        self._changes_rng = random.Random(rng.random())
        """A separate source, so that the seed determines the changes even on real nodes."""
        self._policy, self._partition = Policy(), Partition()
        self._number = 0
        self._visits = itertools.count()

    async def prepare(self, others: Sequence[AccessEntry] = ()) -> None:
        """Create the topic, the owner and the entries in `others`, and wait until all nodes have
        them.
        """
        acls = [
            Acl(f"User:{OWNER}", each, ResourceType.TOPIC, TOPIC)
            for each in (Operation.READ, Operation.WRITE)
        ]
        entries = [with_password(OWNER)[0], _mark(0), *acls, *others]
        async with Admin(self._bootstrap, environment=self._admin) as admin:
            await self._insist(lambda: admin.alter_access(put=entries), Reason.USER_EXISTS)
            await self._insist(
                lambda: admin.create_topic(
                    TOPIC,
                    partitions=1,
                    replication_factor=min(3, len(self._addresses)),
                    config={"message.timestamp.type": "append"},
                ),
                Reason.TOPIC_EXISTS,
            )
            while await self._change(admin) != list(self._addresses):
                await asyncio.sleep(PAUSE_S)
            self._partition.topic_id = (await admin.describe_topic(TOPIC)).topic_id

    async def work(self) -> None:
        """Run all clients while `working` is True."""
        guests = [self._visit() for _ in range(GUESTS_AT_ONCE)]
        await asyncio.gather(self._administer(), self._produce(), self._consume(), *guests)

    async def drain(self) -> None:
        """Read the whole topic into the history."""
        invoked = self.recording.invoke("drain", "drain", 0)
        records: list[tuple[int, str]] = []
        async with Consumer(self._bootstrap, environment=self._owner) as consumer:
            consumer.assign([PAIR], start="earliest")
            end = (await consumer.end_offsets([PAIR]))[PAIR]
            while await consumer.position(PAIR) < end:
                records += await _poll(consumer)
        self.recording.ok(invoked, records=tuple(records), end=end)

    async def _administer(self) -> None:
        async with Admin(self._bootstrap, environment=self._admin) as admin:
            # Finish with a confirmed change. After a lost one, all later changes would look done.
            while not await self._change(admin) or self.working:
                await asyncio.sleep(CHANGE_PAUSE_S_MAX * self._rng.random())

    async def _change(self, admin: Admin) -> list[int]:
        """Make the next change, and return the nodes that confirmed it."""
        change = self._policy.draw(self._changes_rng)
        self._number = number = self._number + 1
        self.recording.happened(
            "admin", "policy", 0, number=number, value=" ".join(self._policy.rights())
        )
        answer = await self._insist(
            lambda: admin.alter_access(
                put=[*change.put, _mark(number)],
                remove=[_mark(number - 1), *change.remove],
                replace_users=change.kind == "change password",
            ),
            Reason.UNKNOWN_ACCESS_ENTRY,
        )
        self.changes[change.kind] += 1
        if answer is None:
            return []
        confirmed = [node for node in self._addresses if node not in answer.unconfirmed_node_ids]
        for node in confirmed:
            self.recording.happened("admin", "confirm", 0, number=number, node=node)
        return confirmed

    async def _insist(self, ask: Callable[[], Awaitable[T]], done: Reason) -> T | None:
        """Retry a request until it succeeds, and return its result.

        Return None if it is refused with `done`, which shows that an earlier attempt succeeded.
        """
        while True:
            try:
                return await ask()
            except ClientError as error:
                if error.reason == done.name:
                    return None
                await self._after(error, "admin")

    async def _produce(self) -> None:
        async with Producer(
            self._bootstrap, linger_ms=0, request_timeout_ms=2_000, environment=self._owner
        ) as producer:
            for number in itertools.takewhile(lambda _: self.working, itertools.count()):
                value = f"{OWNER}-{number}"
                sent = self.recording.invoke(OWNER, "send", 0, value=value, idempotent=True)
                try:
                    stored = await producer.send(TOPIC, value.encode(), partition=0)
                except ClientError as error:
                    (self.recording.info if error.indefinite else self.recording.fail)(
                        sent, str(error)
                    )
                    await self._after(error, OWNER)
                else:
                    self.recording.ok(sent, offset=stored.offset)
                    self._partition.offset = max(stored.offset, 0)
                    await asyncio.sleep(PAUSE_S)

    async def _consume(self) -> None:
        async with Consumer(self._bootstrap, environment=self._owner) as consumer:
            consumer.assign([PAIR], start="earliest")
            self.recording.happened("reader", "assign", 0, offset=0)
            while self.working:
                try:
                    if records := await _poll(consumer):
                        self.recording.happened("reader", "poll", 0, records=tuple(records))
                        self.round_trips += sum(value.startswith(OWNER) for _, value in records)
                except ClientError as error:
                    await self._after(error, OWNER)

    async def _visit(self) -> None:
        rng, policy = self._rng, self._policy
        while self.working:
            welcome = policy.valid and rng.random() < 0.7
            credential = rng.choice(
                policy.valid if welcome else policy.invalid[:2] + policy.invalid[-3:]
            )
            node = rng.choice([self._partition.leader, rng.choice(list(self._addresses))])
            channel = self._log_in(credential).connector.connect(self._addresses[node])
            name = f"guest{next(self._visits)}"
            visit = Visit(name, node, credential, channel, self._partition, self.recording, rng)
            with suppress(TimeoutError):
                async with asyncio.timeout(rng.uniform(*VISIT_S) if welcome else VISIT_S[0]):
                    await visit.run()
            await channel.close()
            await asyncio.sleep(PAUSE_S)

    async def _after(self, error: ClientError, user: str) -> None:
        if is_defect(error):
            self.defects.append(f"{user} was told: {error}")
        await asyncio.sleep(PAUSE_S)


def _mark(number: int) -> RoleMember:
    return RoleMember(f"policy-{number}", OWNER)


async def _poll(consumer: Consumer) -> list[tuple[int, str]]:
    polled = await consumer.getmany(timeout_ms=500)
    return [(record.offset, (record.value or b"").decode()) for record in polled.get(PAIR, ())]
