"""Copies an SNS topic's messages to one subscription's queue, with the permissions of its owner.

Several gateways may do this at the same time without a lock. Each stores the copies in the order of
the topic's log, and a queue ignores a copy that it already has, so the queue gets them once and in
order.

Invariant: the delivery offset, `position`, passes a message only when its copy is stored, or no
queue exists to take it.
"""

from __future__ import annotations

import asyncio
import time
from dataclasses import replace
from typing import Final

from streamlog.client import AuthenticationFailed, ClientError
from streamlog.gateways.log import GatewayLog
from streamlog.gateways.sqs.keys import GatewayKeys
from streamlog.gateways.sqs.notifications import (
    SnsNotification,
    deliver_batch,
    split_into_delivery_batches,
)
from streamlog.gateways.sqs.resources import SNS, AwsResource, LabelChanges
from streamlog.gateways.sqs.store import CACHE_S, ResourceStore
from streamlog.gateways.sqs.subscription_labels import PROOFS_MAX, SnsSubscription, subscriptions_of

RETRY_S: Final = 1.0
"""The pause after a failed delivery, during which new messages start no further attempt."""
_TAKE_OWNERSHIP_HINT: Final = "Call Subscribe again to become its owner."


class DeliveryBlocked(Exception):
    """An SNS subscription gets no deliveries, because the gateway has no login that may make them."""


class SubscriptionDeliverer:
    """Copies an SNS topic's messages to one subscription's queue, and tracks the position."""

    def __init__(
        self, keys: GatewayKeys, log: GatewayLog, topic: AwsResource, subscription: SnsSubscription
    ) -> None:
        self._keys = keys
        self._log = log
        self.topic = topic
        self.subscription = subscription
        self.position = self._target_offset = subscription.position
        self.problem = ""
        """Why the last attempt failed. It is empty after a success."""
        self.save_denied_reason = ""
        """Why the subscription's owner is not permitted to save the delivery offset, or "" if it may.

        While this is set, deliveries stop, because they would be repeated from the last saved offset.
        """
        self.is_running = self.is_lagging = False
        self._retry_at_s = 0.0
        self._verified_ownership_claim = ""
        self._progress_event = asyncio.Event()

    def update(self, topic: AwsResource, subscription: SnsSubscription) -> None:
        """Use this description of the topic and the subscription, unless the current one is newer."""
        if topic.described_at_s >= self.topic.described_at_s:
            self.topic = topic
            self.subscription = subscription
        self.position = max(self.position, subscription.position)

    def request_delivery(self, end_offset: int) -> bool:
        """Request delivery of the messages below an offset. Return True if `run` must be started."""
        self._target_offset = max(self._target_offset, end_offset)
        if (
            self.is_running
            or self.position >= self._target_offset
            or time.monotonic() < self._retry_at_s
        ):
            return False
        self.is_running = True
        return True

    async def wait_until_delivered(self, end_offset: int) -> None:
        """Wait until all messages below an offset are delivered, or the attempt has failed."""
        while self.is_running and self.position < end_offset:
            await self._progress_event.wait()

    async def run(self) -> None:
        """Deliver messages until the requested offset is reached or something fails."""
        try:
            while self.position < self._target_offset:
                await self._deliver_next(await self.owner_store())
            self.problem = ""
            self.is_lagging = False
        except (DeliveryBlocked, ClientError) as error:
            if str(error) != self.problem:
                self._log_warning("subscription_held", str(error))
            self.problem, self._retry_at_s = str(error), time.monotonic() + RETRY_S
        finally:
            self.is_running = False
            self._advance_delivered_offset(self.position)

    async def owner_store(self) -> ResourceStore:
        """Return a `ResourceStore` that is logged in as the subscription's owner.

        Raises DeliveryBlocked if the gateway has no key of the owner, or none has signed the
        subscription.
        """
        subscription = self.subscription
        keys = self._keys
        owner = subscription.owner
        ownership_claim = subscription.ownership_claim(self.topic)
        if not (stores := await keys.stores_of_owner(owner)):
            if not owner:
                raise DeliveryBlocked(f"The subscription has no owner. {_TAKE_OWNERSHIP_HINT}")
            raise DeliveryBlocked(
                f"This gateway has no valid key of the owner, {owner}. If that user was deleted, call"
                " Subscribe again as another user. Otherwise, add one of its keys to the keys file."
            )
        if owner and keys.verifies_signatures and ownership_claim != self._verified_ownership_claim:
            owner_signatures = {subscription.proof, *subscription.further_proofs}
            if not any(store.sign(ownership_claim) in owner_signatures for store in stores):
                raise DeliveryBlocked(
                    f"No key of {owner} at this gateway has signed the subscription. {_TAKE_OWNERSHIP_HINT}"
                )
            self._verified_ownership_claim = ownership_claim
        return stores[-1]

    async def unsaved_labels(self) -> LabelChanges:
        """Return the label change that saves the delivery offset, or {} if there is nothing new to save.

        The label also gets signatures of the subscription by the owner's newest API keys. Call
        `owner_store` first, which checks that the owner has signed the subscription before.
        """
        saved_subscription = self.subscription
        owner_signatures = saved_subscription.further_proofs
        if (
            saved_subscription.proof
            and (ownership_claim := saved_subscription.ownership_claim(self.topic))
            == self._verified_ownership_claim
        ):
            newest_key_stores = (await self._keys.stores_of_owner(saved_subscription.owner))[
                -PROOFS_MAX // 2 :
            ]
            new_signatures = [
                proof
                for store in newest_key_stores
                if (proof := store.sign(ownership_claim)) != saved_subscription.proof
            ]
            if not {*new_signatures} <= {*owner_signatures}:
                owner_signatures = tuple(dict.fromkeys((*new_signatures, *owner_signatures)))[
                    :PROOFS_MAX
                ]
        updated_subscription = replace(
            saved_subscription, position=self.position, further_proofs=owner_signatures
        )
        return (
            updated_subscription.progress_label(self.topic)
            if updated_subscription != saved_subscription or self.save_denied_reason
            else {}
        )

    async def _deliver_next(self, store: ResourceStore) -> None:
        if self.save_denied_reason:
            raise DeliveryBlocked(self.save_denied_reason)
        try:
            async with store.delivery_slots:
                if time.monotonic() - self.topic.described_at_s > CACHE_S:
                    await self._reload_subscription(
                        store
                    )  # The owner may have changed, so log in again.
                    if (
                        self.position >= self._target_offset
                        or await self.owner_store() is not store
                    ):
                        return
                topic = self.topic
                subscription = self.subscription
                records, end_offset = await store.reader.read(
                    topic, self.position, self._target_offset
                )
                notifications = (SnsNotification.from_record(topic, record) for record in records)
                for batch in split_into_delivery_batches(
                    [
                        notification
                        for notification in notifications
                        if notification.is_addressed_to(subscription)
                    ]
                ):
                    if dropped_summary := await deliver_batch(store, subscription, batch):
                        self._log_warning("messages_dropped", dropped_summary)
                    self._advance_delivered_offset(batch[-1].offset + 1)
                self._advance_delivered_offset(end_offset)
        except AuthenticationFailed:
            store.mark_login_refused()  # The key was revoked. The owner may have another one.
            raise

    async def _reload_subscription(self, store: ResourceStore) -> None:
        """Reload the subscription, which other gateways may have changed, and stop if it is gone."""
        topic = await store.find(SNS, self.topic.name, cached=True)
        is_same_topic = (
            topic and topic.description.created_at_ms == self.topic.description.created_at_ms
        )
        if (
            topic
            and is_same_topic
            and (subscription := subscriptions_of(topic).get(self.subscription.id))
        ):
            self.update(topic, subscription)
        else:
            self._target_offset = self.position

    def _advance_delivered_offset(self, delivered_offset: int) -> None:
        self.position = max(self.position, delivered_offset)
        self._progress_event.set()
        self._progress_event = asyncio.Event()

    def _log_warning(self, event: str, reason: str) -> None:
        subscription = self.subscription
        log_fields = {"topic": self.topic.name, "subscription": subscription.id}
        self._log.warn(
            event, subscription.owner, **log_fields, owner=subscription.owner, reason=reason
        )
