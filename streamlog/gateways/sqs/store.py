"""Gives actions access to the cluster's queues and topics, with the permissions of one API key.

Methods raise ClientError.
"""

from __future__ import annotations

import asyncio
import hmac
import time
from base64 import urlsafe_b64encode
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Final, TypeVar
from uuid import uuid4

from streamlog.client import Binding, Client, ClientError, QueueExists, QueueUnknown
from streamlog.client.errors import (
    AuthenticationFailed,
    PermissionDenied,
    TopicExists,
    TopicUnknown,
)
from streamlog.client.queues.receipts import LeasedRecord, ReceiptClient
from streamlog.gateways.sqs import deduplication, filter_policy
from streamlog.gateways.sqs.parameters import parse_bounded_int
from streamlog.gateways.sqs.reader import CALLS_AT_ONCE, ResourceReader
from streamlog.gateways.sqs.resources import (
    SQS,
    STORED_NAME_MAX,
    AwsResource,
    LabelChanges,
    is_valid_name,
    now_ms,
    stored_name,
)
from streamlog.gateways.sqs.subscription_labels import PROOF_CHARACTERS
from streamlog.gateways.sqs.writer import ResourceWriter
from streamlog.model.settings.topic import TopicConfig

CACHE_S: Final = 1.0
CACHED_MAX: Final = 4_096
FILTERS_MAX: Final = 1_024
POLLS_MAX: Final = 900
"""The most long polls per client. A connection carries 1,000 calls, and further ones wait."""
REFUSED_KEY_RETRY_S: Final = 60.0
"""How long the gateway's background work avoids a key that the cluster has refused."""
_NO_CACHE_LABEL: Final = "changing_ms"
"""The name of the queue label that tells all gateways not to cache a queue's or topic's description.

It is set just before a change that must apply at once, and holds the time at which it was set.
"""
_NO_CACHE_MS: Final = 60_000
_TOPIC_SETTINGS: Final[Mapping[str, str | int]] = {
    "max.batch.bytes": 2 << 20,
    "message.timestamp.type": "append",  # Retention does not count from a producer's clock.
    "deduplication.window.ms": deduplication.WINDOW_MS,
}
T = TypeVar("T")


class ResourceStore:
    """Reads and changes SQS queues and SNS topics in the cluster, with the permissions of one API key.

    It has its own cluster clients, which `connect` creates.
    """

    def __init__(self, connect: Callable[[], Client], secret: str | None) -> None:
        self._api_key_secret = secret
        self.user: str | None = None
        """The principal. It is empty without a login, and None while it is not known."""
        self.login_retry_at_s = 0.0
        self.delivery_slots = asyncio.Semaphore(CALLS_AT_ONCE)
        """A semaphore that limits how many SNS subscriptions are delivered to at once with this API key.

        This bounds the memory that the deliveries use.
        """
        self.compile_filter_cached = lru_cache(FILTERS_MAX)(filter_policy.compile_policy)
        """Compiles filter policies with a cache per key, so that no user can evict another's entries."""
        self._thread_lock = asyncio.Lock()
        self._may_send_cache: dict[str, tuple[float, bool]] = {}
        self._connect, self._client = connect, (client := connect())
        self._admin = client.admin()
        self.receipts = ReceiptClient(client)
        self._long_poll_counts: dict[Client, int] = {}
        """The number of long polls in progress on each client."""
        self.writer = ResourceWriter(client)
        self.reader = ResourceReader(client, self._admin)
        self._resource_cache: dict[str, AwsResource] = {}

    async def close(self) -> None:
        """Close the clients without waiting, because no caller is waiting for unsent messages."""
        for client in (self._client, *self._long_poll_counts):
            with suppress(ClientError):
                await client.close(0)

    async def run_in_thread(self, computation: Callable[[], T]) -> T:
        """Run a long computation in a thread. Each API key occupies at most one thread at a time."""
        async with self._thread_lock:
            return await asyncio.to_thread(computation)

    async def identify_user(self) -> str:
        """Return the principal of this store's login, or an empty text if it has none."""
        if self.user is None:
            try:
                principal = (await self._admin.who_am_i()).principal
            except AuthenticationFailed:
                self.mark_login_refused()
                raise
            self.user = "" if principal == "Anonymous" else principal
        return self.user

    def mark_login_refused(self) -> None:
        """Record that the cluster has refused the login, and pause its use in background work."""
        self.user, self.login_retry_at_s = None, time.monotonic() + REFUSED_KEY_RETRY_S

    def sign(self, claim: str) -> str:
        """Return a short HMAC of `claim` under this store's API key, or "" if there is no key."""
        if self._api_key_secret is None:
            return ""
        digest = hmac.digest(self._api_key_secret.encode(), claim.encode(), "sha256")
        return urlsafe_b64encode(digest)[:PROOF_CHARACTERS].decode()

    async def check_may_read(self, resource: AwsResource) -> None:
        """Raise PermissionDenied unless the login may read the resource's topic."""
        await self.count_delayed(resource)

    async def check_may_send(self, queues: Iterable[str]) -> None:
        """Raise PermissionDenied unless the login may send to these queues, which need not exist."""
        for name in queues:
            await self.find(SQS, name)
            with suppress(TopicUnknown):  # This call needs WRITE, and changes nothing.
                await self._client.cancel_scheduled(stored_name(SQS, name), str(uuid4()))

    async def may_send(self, queues: Sequence[str]) -> bool:
        """Return whether the login may send to all of these queues, ignoring any that do not exist.

        The answer is cached for CACHE_S.
        """
        expires_at_s, is_allowed = self._may_send_cache.get(
            cache_key := " ".join(queues), (0.0, False)
        )
        if time.monotonic() >= expires_at_s:
            is_allowed = False
            with suppress(PermissionDenied, AuthenticationFailed):
                await self.check_may_send(
                    [queue for queue in queues if await self.find(SQS, queue)]
                )
                is_allowed = True
            if len(self._may_send_cache) >= CACHED_MAX:
                self._may_send_cache.clear()
            self._may_send_cache[cache_key] = time.monotonic() + CACHE_S, is_allowed
        return is_allowed

    async def find(self, service: str, name: str, *, cached: bool = False) -> AwsResource | None:
        """Return the queue or topic with this AWS name, or None if there is none.

        With `cached`, the result may be up to CACHE_S old, but it reflects this store's own
        changes.
        """
        if not is_valid_name(service, name):
            return None
        name_in_cluster = stored_name(service, name)
        cached_resource = self._resource_cache.get(name_in_cluster) if cached else None
        if cached_resource and time.monotonic() < cached_resource.described_at_s + CACHE_S:
            return cached_resource
        return await self.describe(name_in_cluster)

    async def describe(self, name_in_cluster: str) -> AwsResource | None:
        """Fetch the SQS queue or SNS topic whose name in the cluster is `name_in_cluster`, or return None."""
        cache = self._resource_cache
        requested_at_s = time.monotonic()
        try:
            resource = AwsResource(
                await self._admin.describe_queue(name_in_cluster), requested_at_s
            )
        except QueueUnknown:
            cache.pop(name_in_cluster, None)
            return None
        if len(cache) >= CACHED_MAX:
            cache.clear()
        no_cache_since_ms = (
            parse_bounded_int(resource.description.labels.get(_NO_CACHE_LABEL), 0, 1 << 47) or 0
        )
        if abs(now_ms() - no_cache_since_ms) > _NO_CACHE_MS:
            cache[name_in_cluster] = resource
        return resource

    def _clear_cache(self) -> None:
        """Clear the cache by replacing it, so that a lookup in progress cannot add a stale entry."""
        self._resource_cache = {}

    async def list_names(self, service: str, prefix: str = "") -> list[str]:
        """Return the sorted names of the service's queues or topics that begin with the prefix."""
        names = []
        for queue in await self._admin.list_queues(f"{service}."):
            is_name_truncated = len(queue.name) == STORED_NAME_MAX
            resource = await self.describe(queue.name) if is_name_truncated else AwsResource(queue)
            if (
                resource
                and is_valid_name(service, resource.name)
                and resource.name.startswith(prefix)
            ):
                names.append(resource.name)
        return sorted(names)

    async def list_resources(self, service: str) -> list[AwsResource]:
        """Return all queues or topics of the service, sorted by name."""
        names = await self.list_names(service)
        resources = list[AwsResource]()
        for chunk_start in range(0, len(names), CALLS_AT_ONCE):
            calls = (
                self.find(service, name)
                for name in names[chunk_start : chunk_start + CALLS_AT_ONCE]
            )
            resources += filter(None, await asyncio.gather(*calls))
        return resources

    async def create(
        self, binding: Binding, retention_s: int, settings: Mapping[str, str], labels: LabelChanges
    ) -> bool:
        """Create the streamlog topic and queue that store an SQS queue or an SNS topic.

        Return False if another call created the queue first.
        """
        name = binding.topic
        config = {**_TOPIC_SETTINGS, **_retention_settings(retention_s)}
        try:
            # One partition, within which ids are unique and offsets rise.
            await self._admin.create_topic(name, partitions=1, config=config)
            was_topic_present = False
        except TopicExists:
            was_topic_present = True
        try:
            was_created = await self._admin.create_queue(
                name, bindings=[binding], settings=settings, labels=_labels_to_set(labels)
            )
        except QueueExists:
            return False
        if was_topic_present:
            await self._admin.alter_topic(name, config=config)
        self._clear_cache()
        return was_created

    async def alter(
        self, resource: AwsResource, labels: LabelChanges, settings: Mapping[str, str] | None = None
    ) -> None:
        """Change labels and settings atomically, and leave all other labels unchanged."""
        removed_labels = [key for key, value in labels.items() if value is None]
        try:
            await self._admin.alter_queue(
                resource.stored_name,
                settings=settings,
                labels=_labels_to_set(labels),
                remove_labels=removed_labels,
            )
        finally:
            self._clear_cache()

    async def stop_caching(self, resource: AwsResource) -> LabelChanges:
        """Make all gateways stop caching a queue or topic, so that its next change applies at once.

        Return the label change that turns caching back on. The caller must include it in that next
        change.
        """
        await self.alter(resource, {_NO_CACHE_LABEL: str(now_ms())})
        await asyncio.sleep(CACHE_S)
        return {_NO_CACHE_LABEL: None}

    async def deduplication_scope_labels(
        self, resource: AwsResource, attributes: dict[str, str]
    ) -> LabelChanges:
        """Return the label changes that must accompany these attributes of a FIFO queue or topic.

        If the attributes change the deduplication scope, the labels ensure that duplicates of earlier
        messages are still detected. Otherwise there are none.
        """
        if not deduplication.changes_deduplication_scope(resource, attributes, now_ms()):
            return {}
        labels = await self.stop_caching(resource)
        return {
            **labels,
            **deduplication.labels_for_next_epoch(
                resource, await self.reader.find_offset(resource), now_ms()
            ),
        }

    async def topic_retention_s(self, resource: AwsResource) -> int | None:
        """Return the retention of the streamlog topic behind an SQS queue or SNS topic.

        Return None if it is unlimited, or if the login cannot describe the topic.
        """
        try:
            config = (await self._admin.describe_topic(resource.stored_name)).config
        except (PermissionDenied, TopicUnknown):
            return None
        topic_config = TopicConfig.from_stored(
            {setting.key: setting.value for setting in config if setting.overridden}
        )
        retention_ms = topic_config.effective_retention_ms
        return retention_ms // 1_000 if retention_ms > 0 else None

    async def set_retention(self, resource: AwsResource, retention_s: int) -> None:
        """Set the retention time of the resource's topic."""
        await self._admin.alter_topic(resource.stored_name, config=_retention_settings(retention_s))

    async def delete(self, resource: AwsResource) -> None:
        """Delete an SQS queue or an SNS topic.

        Its streamlog topic is deleted before its queue, so that a call that fails halfway can be
        repeated.
        """
        try:
            with suppress(TopicUnknown):
                await self._admin.delete_topic(resource.stored_name)
            with suppress(QueueUnknown):
                await self._admin.delete_queue(resource.stored_name)
        finally:
            self._clear_cache()

    async def purge(self, queue: AwsResource) -> None:
        """Delete an SQS queue's messages, including the delayed ones.

        Only about as many delayed messages are cancelled as there were when the call began.
        """
        name = queue.stored_name
        delayed_count = await self.count_delayed(queue)
        await self._admin.purge_queue(name)  # Without this permission, nothing is cancelled.
        for _ in range(0, delayed_count, CALLS_AT_ONCE):
            page = await self._client.list_scheduled(name, limit=CALLS_AT_ONCE)
            await asyncio.gather(
                *(self._client.cancel_scheduled(name, message.id) for message in page.messages)
            )
        if delayed_count:  # Some may have come due meanwhile.
            await self._admin.purge_queue(name)

    async def count_delayed(self, queue: AwsResource) -> int:
        """Return the number of messages that are scheduled for the queue."""
        return (await self._client.list_scheduled(queue.stored_name, limit=0)).total

    async def receive(
        self, queue: str, count: int, wait_ms: int, lease_ms: int
    ) -> list[LeasedRecord]:
        """Lease messages from a queue.

        Long polls use separate connections, so they never block the send that they are waiting for.
        """
        poll_counts = self._long_poll_counts
        client = (
            next(
                (candidate for candidate in poll_counts if poll_counts[candidate] < POLLS_MAX), None
            )
            or self._connect()
        )
        poll_counts[client] = poll_counts.get(client, 0) + 1
        try:
            return await ReceiptClient(client).receive(queue, count, wait_ms, lease_ms)
        finally:
            poll_counts[client] -= 1


def _retention_settings(retention_s: int) -> dict[str, int]:
    """Return the topic settings for a retention time.

    Segments span a quarter of that time, because space is freed one segment at a time.
    """
    return {"retention.ms": retention_s * 1_000, "segment.ms": retention_s * 250}


def _labels_to_set(labels: LabelChanges) -> dict[str, str]:
    return {key: value for key, value in labels.items() if value is not None}
