"""Copies the messages of all SNS topics to their subscribed SQS queues (ADR 48).

Each subscription has a `SubscriptionDeliverer`. Publish wakes these and waits briefly for them. In
addition, every gateway scans all topics every few seconds, which is called a *sweep*. A sweep
delivers what a stopped gateway left behind, retries blocked subscriptions, and saves each
subscription's delivery offset in the labels (key-value pairs) of the queue behind the SNS topic.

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
from streamlog.gateways.log import GatewayLog
from streamlog.gateways.sqs.keys import GatewayKeys
from streamlog.gateways.sqs.notifications import destination_problem
from streamlog.gateways.sqs.resources import SNS, AwsResource, requires_subscription_owners
from streamlog.gateways.sqs.store import ResourceStore
from streamlog.gateways.sqs.subscription_delivery import DeliveryBlocked, SubscriptionDeliverer
from streamlog.gateways.sqs.subscription_labels import (
    SnsSubscription,
    masked_endpoint_labels,
    subscriptions_of,
)

PUBLISH_WAIT_S: Final = 2.0
"""How long Publish waits for its messages to reach the subscribed queues.

It does not wait for a subscription that is already lagging.
"""
SWEEP_INTERVAL_S: Final = 3.0
SWEEP_PAUSE_BETWEEN_USERS_S: Final = 0.02
"""The pause between two users in the periodic scan of SNS topics for undelivered messages.

The scan runs once for each user, so the pause bounds its cost when there are many API keys.
"""
SAVE_TIMEOUT_S: Final = 3.0
"""The time limit for saving the delivery offsets of SNS subscriptions in the cluster."""
TOPIC_IDLE_S: Final = 600.0
"""How long the periodic scan for undelivered messages skips an SNS topic that has not changed.

A topic that the cluster has not listed for this long is also dropped from the gateway's memory.
"""
_NO_OWNER_PROBLEM: Final = (
    "The subscription has no owner, so each Publish delivers with the publisher's permissions, and"
    " concurrent messages may arrive out of order. Messages that a publisher may not send to the queue"
    " are held. Call Subscribe again to become its owner."
)


@dataclass(slots=True)
class _TopicState:
    """A gateway's delivery state for one SNS topic: its deliverers, and when it was last checked."""

    created_at_ms: int
    deliverers: dict[str, SubscriptionDeliverer] = field(default_factory=dict)
    idle_fingerprint: object = None
    """The topic's end offset and `GatewayKeys.version` when a periodic scan last found nothing to deliver.

    While both stay the same, the topic is scanned only rarely. None means that work may remain.
    """
    swept_at_s: float = -SWEEP_INTERVAL_S
    listed_at_s: float = field(default_factory=time.monotonic)


class SnsFanOut:
    """Copies the messages of SNS topics to their subscribed SQS queues, in the background.

    It also saves the offset up to which each subscription has been delivered.
    """

    def __init__(self, keys: GatewayKeys, tasks: Tasks, log: GatewayLog) -> None:
        self._keys = keys
        self._tasks = tasks
        self._log = log
        self._states_by_topic: dict[str, _TopicState] = {}
        self._stores_with_running_sweep: set[ResourceStore] = set()

    async def deliver_published(
        self, topic: AwsResource, subscriptions: Iterable[SnsSubscription], end_offset: int
    ) -> None:
        """Start delivering a topic's messages below `end_offset` to the subscriptions in `subscriptions`.

        Wait up to PUBLISH_WAIT_S for the deliveries, which then continue in the background.
        """
        deliverers = [self._deliverer_for(topic, subscription) for subscription in subscriptions]
        for deliverer in deliverers:
            self._start_delivery(deliverer, end_offset)
        try:
            async with asyncio.timeout(PUBLISH_WAIT_S):
                for deliverer in deliverers:
                    if not (deliverer.is_lagging or deliverer.problem):
                        await deliverer.wait_until_delivered(end_offset)
        except TimeoutError:
            for deliverer in deliverers:
                deliverer.is_lagging |= deliverer.is_running and deliverer.position < end_offset

    def mark_changed(self, topic: AwsResource) -> None:
        """Make the next periodic scan examine this topic, because a subscription may have a new owner."""
        self._topic_state(topic).idle_fingerprint = None

    async def uses_publisher_permissions(
        self, topic: AwsResource, subscription: SnsSubscription
    ) -> bool:
        """Return whether a subscription has no owner, and is served with each publisher's permissions.

        Earlier releases created such subscriptions. A user could forge one by writing the topic's
        labels with a native client, and so use the permissions of publishers. Such a subscription is
        therefore honored only where an earlier release can have written it.
        """
        if subscription.owner or await self._keys.stores_of_owner(""):
            return False
        if not (creator := topic.description.owner):
            return True
        if requires_subscription_owners(topic):
            return False
        # Whoever removes the guard becomes the owner of the topic's queue, and gains nothing by it.
        stores = await self._keys.stores_of_owner(f"User:{creator}")
        return bool(stores) and await stores[-1].may_send(subscription.destinations)

    async def delivery_problem(self, topic: AwsResource, subscription: SnsSubscription) -> str:
        """Return why a subscription's messages are blocked or dropped, or "" if they are not."""
        if subscription.is_pending:
            return ""
        deliverer = self._deliverer_for(topic, subscription)
        try:
            if await self.uses_publisher_permissions(topic, subscription):
                return _NO_OWNER_PROBLEM
            store = await deliverer.owner_store()
            await store.check_may_read(topic)
            await store.check_may_send(subscription.destinations)
            known_problem = deliverer.save_denied_reason or deliverer.problem
            return known_problem or await destination_problem(store, topic, subscription)
        except (DeliveryBlocked, ClientError) as error:
            return str(error)

    async def sweep_forever(self) -> None:
        """Scan all SNS topics for undelivered messages periodically, until the task is cancelled.

        The scan runs under each user's login, because the gateway has no login of its own.
        """
        while True:
            for store in {
                accepted_store.user: accepted_store
                for accepted_store in await self._keys.accepted_stores()
            }.values():
                if store not in self._stores_with_running_sweep:
                    self._stores_with_running_sweep.add(store)
                    self._tasks.start(self._sweep_topics_of_login(store))
                    await asyncio.sleep(SWEEP_PAUSE_BETWEEN_USERS_S)
            await asyncio.sleep(SWEEP_INTERVAL_S)
            idle_cutoff_s = time.monotonic() - TOPIC_IDLE_S
            self._states_by_topic = {
                topic_name: topic_state
                for topic_name, topic_state in self._states_by_topic.items()
                if topic_state.listed_at_s > idle_cutoff_s
            }

    async def save_all_positions(self) -> None:
        """Save every subscription's delivery offset, so that the next gateway delivers nothing twice."""
        await asyncio.gather(
            *(self._save_positions(topic_state) for topic_state in self._states_by_topic.values())
        )

    async def _sweep_topics_of_login(self, store: ResourceStore) -> None:
        try:
            for name, end_offset in (await store.reader.end_offsets(SNS)).items():
                with suppress(ClientError):
                    await self._sweep_topic(store, name, end_offset)
        except AuthenticationFailed:
            store.mark_login_refused()
        except ClientError:
            pass  # The next sweep tries again.
        finally:
            self._stores_with_running_sweep.discard(store)

    async def _sweep_topic(self, store: ResourceStore, topic_name: str, end_offset: int) -> None:
        end_offset_and_keys_version = end_offset, self._keys.version
        if topic_state := self._states_by_topic.get(topic_name):
            topic_state.listed_at_s = time.monotonic()
            if topic_state.listed_at_s - topic_state.swept_at_s < (
                TOPIC_IDLE_S
                if topic_state.idle_fingerprint == end_offset_and_keys_version
                else SWEEP_INTERVAL_S / 2
            ):
                return
        if (topic := await store.describe(topic_name)) is None:
            return
        if unsaved_endpoint_labels := masked_endpoint_labels(topic):
            with suppress(PermissionDenied):  # The sweep of another user may be allowed to.
                await store.alter(topic, unsaved_endpoint_labels)
                unsaved_endpoint_labels = {}
        topic_state = self._topic_state(topic)
        subscriptions = subscriptions_of(topic)
        confirmed_subscriptions = [
            subscription for subscription in subscriptions.values() if not subscription.is_pending
        ]
        for subscription_id, existing_deliverer in [*topic_state.deliverers.items()]:
            if (
                subscription_id not in subscriptions
                and existing_deliverer.topic.described_at_s < topic.described_at_s
            ):
                del topic_state.deliverers[subscription_id]
        topic_state.swept_at_s = time.monotonic()
        topic_state.idle_fingerprint = end_offset_and_keys_version
        for subscription in confirmed_subscriptions:
            deliverer = self._deliverer_for(topic, subscription)
            if subscription.owner or await self._keys.stores_of_owner(""):
                self._start_delivery(deliverer, end_offset)
                if subscription.position < end_offset:
                    topic_state.idle_fingerprint = None
        if not await self._save_positions(topic_state):
            topic_state.idle_fingerprint = None
        if unsaved_endpoint_labels:
            topic_state.swept_at_s = -TOPIC_IDLE_S

    async def _save_positions(self, topic_state: _TopicState) -> bool:
        """Save the delivery offsets of a topic's subscriptions, each with its owner's login.

        Return whether all were saved.
        """
        deliverers_by_store: dict[ResourceStore, list[SubscriptionDeliverer]] = {}
        for deliverer in [*topic_state.deliverers.values()]:
            with suppress(DeliveryBlocked):
                deliverers_by_store.setdefault(await deliverer.owner_store(), []).append(deliverer)
        return all(
            await asyncio.gather(
                *map(
                    self._save_positions_with_login,
                    deliverers_by_store,
                    deliverers_by_store.values(),
                )
            )
        )

    async def _save_positions_with_login(
        self, store: ResourceStore, deliverers: list[SubscriptionDeliverer]
    ) -> bool:
        labels = {
            label: value
            for deliverer in deliverers
            for label, value in (await deliverer.unsaved_labels()).items()
        }
        topic = deliverers[0].topic
        denial_reason = ""
        try:
            if labels:
                async with asyncio.timeout(SAVE_TIMEOUT_S):
                    await store.alter(topic, labels)
        except PermissionDenied as error:
            denial_reason = str(error)
        except (ClientError, TimeoutError) as error:
            self._log.warn("positions_not_saved", topic.name, topic=topic.name, reason=str(error))
            return False
        for deliverer in deliverers:
            deliverer.save_denied_reason = denial_reason
        return not denial_reason

    def _topic_state(self, topic: AwsResource) -> _TopicState:
        topic_state = self._states_by_topic.get(topic.stored_name)
        created_at_ms = topic.description.created_at_ms
        if topic_state is None or topic_state.created_at_ms != created_at_ms:
            topic_state = self._states_by_topic[topic.stored_name] = _TopicState(created_at_ms)
        return topic_state

    def _deliverer_for(
        self, topic: AwsResource, subscription: SnsSubscription
    ) -> SubscriptionDeliverer:
        deliverers = self._topic_state(topic).deliverers
        if subscription.id not in deliverers:
            deliverers[subscription.id] = SubscriptionDeliverer(
                self._keys, self._log, topic, subscription
            )
        deliverers[subscription.id].update(topic, subscription)
        return deliverers[subscription.id]

    def _start_delivery(self, deliverer: SubscriptionDeliverer, end_offset: int) -> None:
        if deliverer.request_delivery(end_offset):
            self._tasks.start(deliverer.run())
