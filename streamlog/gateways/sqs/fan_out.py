"""Keeps the subscriptions of all SNS topics up to date with their topics' logs (ADR 48).

Each subscription has a `Courier`. Publish wakes these and waits briefly for them. In addition, every
gateway sweeps the topics every few seconds. A sweep delivers what a stopped gateway left behind,
retries blocked subscriptions, and stores the delivery positions in the topic's labels.

Invariant: nothing that happens to a subscription raises an error in Publish.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from streamlog.client import AuthenticationFailed, ClientError, PermissionDenied
from streamlog.client.tasks import Tasks
from streamlog.gateways.log import Log
from streamlog.gateways.sqs.courier import Courier, Held
from streamlog.gateways.sqs.keys import Keys
from streamlog.gateways.sqs.notifications import destination_problem
from streamlog.gateways.sqs.resources import SNS, Resource, guards_subscriptions
from streamlog.gateways.sqs.store import Store
from streamlog.gateways.sqs.subscription_labels import (
    Subscription,
    masked_endpoints,
    subscriptions_of,
)

PUBLISH_WAIT_S: Final = 2.0
"""How long Publish waits for its copies. It does not wait for a subscription that is late already."""
SWEEP_S: Final = 3.0
USER_GAP_S: Final = 0.02
"""The pause between two users' parts of a sweep, which bounds its cost with many keys."""
SAVE_S: Final = 3.0
"""The time limit for storing positions."""
FORGET_S: Final = 600.0
"""The time after which an unlisted topic is dropped from memory, and an idle one is checked again."""
_NO_OWNER: Final = (
    "The subscription has no owner, so each Publish delivers with the publisher's permissions, and"
    " concurrent messages may arrive out of order. Messages that a publisher may not send to the queue"
    " are held. Call Subscribe again to become its owner."
)


@dataclass(slots=True)
class _Topic:
    """The state that one gateway keeps for a topic."""

    created_at_ms: int
    couriers: dict[str, Courier] = field(default_factory=dict)
    settled: object = None
    """The topic's end and the gateway's logins when a sweep last found nothing to do."""
    swept_s: float = -SWEEP_S
    listed_s: float = field(default_factory=time.monotonic)


class FanOut:
    """Runs one gateway's deliveries from SNS topics to subscriptions, and stores their positions."""

    def __init__(self, keys: Keys, tasks: Tasks, log: Log) -> None:
        self._keys, self._tasks, self._log = keys, tasks, log
        self._topics: dict[str, _Topic] = {}
        self._sweeping: set[Store] = set()

    async def published(self, topic: Resource, to: Iterable[Subscription], end_offset: int) -> None:
        """Deliver the messages below an offset to these subscriptions, and wait briefly for that."""
        couriers = [self._courier(topic, each) for each in to]
        for each in couriers:
            self._start(each, end_offset)
        try:
            async with asyncio.timeout(PUBLISH_WAIT_S):
                for each in couriers:
                    if not (each.is_late or each.problem):
                        await each.reached(end_offset)
        except TimeoutError:
            for each in couriers:
                each.is_late |= each.is_running and each.position < end_offset

    def changed(self, topic: Resource) -> None:
        """Make the next sweep check a topic, because a subscription may have a new owner."""
        self._topic(topic).settled = None

    async def relies_on_publishers(self, topic: Resource, subscription: Subscription) -> bool:
        """Return whether a subscription is delivered with each publisher's permissions.

        Earlier releases created such subscriptions, which have no owner. A user could forge their
        labels with a native client, and so use the permissions of publishers. The labels are
        therefore honored only where an earlier release can have written them.
        """
        if subscription.owner or await self._keys.logins_of(""):
            return False
        if not (creator := topic.description.owner):
            return True
        if guards_subscriptions(topic):
            return False
        # Whoever removes the guard becomes the owner of the topic's queue, and gains nothing by it.
        stores = await self._keys.logins_of(f"User:{creator}")
        return bool(stores) and await stores[-1].may_send(subscription.destinations)

    async def problem_of(self, topic: Resource, subscription: Subscription) -> str:
        """Return why a subscription's messages are blocked or dropped, or "" if they are not."""
        if subscription.is_pending:
            return ""
        courier = self._courier(topic, subscription)
        try:
            if await self.relies_on_publishers(topic, subscription):
                return _NO_OWNER
            store = await courier.login()
            await store.check_read(topic)
            await store.check_send(subscription.destinations)
            held = courier.denial or courier.problem
            return held or await destination_problem(store, topic, subscription)
        except (Held, ClientError) as error:
            return str(error)

    async def sweep_forever(self) -> None:
        """Check all topics for undelivered messages periodically, until the task is cancelled.

        It does so under each user's login, because the gateway has no login of its own.
        """
        while True:
            for store in {each.user: each for each in await self._keys.logins()}.values():
                if store not in self._sweeping:
                    self._sweeping.add(store)
                    self._tasks.start(self._sweep(store))
                    await asyncio.sleep(USER_GAP_S)
            await asyncio.sleep(SWEEP_S)
            since_s = time.monotonic() - FORGET_S
            self._topics = {k: each for k, each in self._topics.items() if each.listed_s > since_s}

    async def save_all(self) -> None:
        """Store all positions, so that the next gateway repeats nothing."""
        await asyncio.gather(*(self._save(each) for each in self._topics.values()))

    async def _sweep(self, store: Store) -> None:
        try:
            for name, end_offset in (await store.reader.end_offsets(SNS)).items():
                with suppress(ClientError):
                    await self._sweep_topic(store, name, end_offset)
        except AuthenticationFailed:
            store.forget_user()
        except ClientError:
            pass  # The next sweep tries again.
        finally:
            self._sweeping.discard(store)

    async def _sweep_topic(self, store: Store, name: str, end_offset: int) -> None:
        state = end_offset, self._keys.version
        if known := self._topics.get(name):
            known.listed_s = time.monotonic()
            if known.listed_s - known.swept_s < (
                FORGET_S if known.settled == state else SWEEP_S / 2
            ):
                return
        if (topic := await store.describe(name)) is None:
            return
        if labels := masked_endpoints(topic):
            with suppress(PermissionDenied):  # The sweep of another user may be allowed to.
                await store.alter(topic, labels)
                labels = {}
        known, subscriptions = self._topic(topic), subscriptions_of(topic)
        confirmed = [each for each in subscriptions.values() if not each.is_pending]
        for id_, each in [*known.couriers.items()]:
            if id_ not in subscriptions and each.topic.described_s < topic.described_s:
                del known.couriers[id_]
        known.swept_s, known.settled = time.monotonic(), state
        for subscription in confirmed:
            courier = self._courier(topic, subscription)
            if subscription.owner or await self._keys.logins_of(""):
                self._start(courier, end_offset)
                if subscription.position < end_offset:
                    known.settled = None
        if not await self._save(known):
            known.settled = None
        if labels:
            known.swept_s = -FORGET_S

    async def _save(self, topic: _Topic) -> bool:
        """Store each owner's positions under that owner's login. Return whether all are stored."""
        by_store: dict[Store, list[Courier]] = {}
        for each in [*topic.couriers.values()]:
            with suppress(Held):
                by_store.setdefault(await each.login(), []).append(each)
        return all(await asyncio.gather(*map(self._save_as, by_store, by_store.values())))

    async def _save_as(self, store: Store, couriers: list[Courier]) -> bool:
        labels = {k: v for each in couriers for k, v in (await each.unsaved_labels()).items()}
        topic, denial = couriers[0].topic, ""
        try:
            if labels:
                async with asyncio.timeout(SAVE_S):
                    await store.alter(topic, labels)
        except PermissionDenied as error:
            denial = str(error)
        except (ClientError, TimeoutError) as error:
            self._log.warn("positions_not_saved", topic.name, topic=topic.name, reason=str(error))
            return False
        for each in couriers:
            each.denial = denial
        return not denial

    def _topic(self, topic: Resource) -> _Topic:
        known, created_at_ms = self._topics.get(topic.stored_name), topic.description.created_at_ms
        if known is None or known.created_at_ms != created_at_ms:
            known = self._topics[topic.stored_name] = _Topic(created_at_ms)
        return known

    def _courier(self, topic: Resource, subscription: Subscription) -> Courier:
        couriers = self._topic(topic).couriers
        if subscription.id not in couriers:
            couriers[subscription.id] = Courier(self._keys, self._log, topic, subscription)
        couriers[subscription.id].update(topic, subscription)
        return couriers[subscription.id]

    def _start(self, courier: Courier, end_offset: int) -> None:
        if courier.aim_at(end_offset):
            self._tasks.start(courier.run())
