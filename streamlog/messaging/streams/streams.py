"""Gives one session its streams, under its user's permissions and quotas.

A stream has the ACLs of its topic. Trimming needs the permission to delete, as in every protocol.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from streamlog.cluster.metadata.checks import TOPIC_NAME_CHARACTERS_MAX
from streamlog.cluster.metadata.state import Topic
from streamlog.messaging.core import Core
from streamlog.messaging.destinations import MESSAGE_OVERHEAD_BYTES
from streamlog.messaging.flow import Flow
from streamlog.messaging.guard import Guard
from streamlog.messaging.hosts.storage import NEW_TOPIC_MS
from streamlog.messaging.streams.entries import FIELDS_MAX, record_of
from streamlog.messaging.streams.names import topic_of
from streamlog.messaging.streams.outlet import Added, Addition
from streamlog.messaging.streams.part import StreamPart
from streamlog.messaging.streams.stream import Stream, Trim
from streamlog.messaging.transactions.bundle import Bundle
from streamlog.messaging.waiting import retrying
from streamlog.model.access.rules import Usage
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import TOPIC
from streamlog.model.messaging.values import to_text
from streamlog.model.settings.topic import STREAM, TopicConfig
from streamlog.partitions.append import writable_config
from streamlog.partitions.keys import missing_key
from streamlog.v1.record_pb2 import Record

AUDITED_MAX: Final = 1_000
"""The most streams for which a session remembers that it has audited an XADD with a trim."""


class Streams:
    """Finds, creates, deletes and changes streams. The coroutines raise StreamlogError."""

    def __init__(self, core: Core, vhost: str, guard: Guard, flow: Flow) -> None:
        self._core, self._vhost, self._guard, self._flow = core, vhost, guard, flow
        self._audited: set[int] = set()

    def topic_name(self, key: bytes) -> str:
        """Return the name of a stream's topic, which need not exist."""
        return topic_of(self._vhost, key)

    def exists(self, key: bytes) -> bool:
        """Return whether this node knows the key's topic, whatever the user may do with it."""
        return self._core.view.topic(topic_of(self._vhost, key)) is not None

    def check_visible(self, key: bytes) -> None:
        """Raise PERMISSION_DENIED unless the user may describe the key's topic."""
        self.check("look at", key)

    def check(self, verb: str, key: bytes) -> None:
        """Raise PERMISSION_DENIED unless the user may do this with the key's topic."""
        if self._guard.user:
            name, text = topic_of(self._vhost, key), to_text(key[:TOPIC_NAME_CHARACTERS_MAX])
            self._guard.check(verb, TOPIC, name, "" if name == text else f"the stream {text!r}")

    async def exists_now(self, key: bytes) -> bool:
        """Return whether the key's topic exists according to the controllers' latest metadata."""
        await retrying(self._core.cluster.operations.current_metadata)
        return self.exists(key)

    async def find(self, key: bytes, verb: str) -> Stream | None:
        """Check the permission for a verb, and return the stream if it exists."""
        topic = await self._topic(key, verb)
        return self._stream(topic) if topic else None

    async def _topic(self, key: bytes, verb: str) -> Topic | None:
        name, view = topic_of(self._vhost, key), self._core.view
        self.check(verb, key)
        if view.topic(name) is None:  # Another node may just have created it.
            await retrying(self._core.cluster.operations.current_metadata)
        return view.topic(name)

    def _stream(self, topic: Topic) -> Stream:
        if (count := len(topic.partitions)) > 1:
            why = f"topic {topic.name} has {count} partitions, but a stream needs a topic with one"
            raise StreamlogError(Reason.INVALID_REQUEST, why)
        return Stream(topic, self._core.topic_access)

    async def create(self, key: bytes) -> Stream:
        """Return a stream, after creating it if it does not exist."""
        name, cluster = topic_of(self._vhost, key), self._core.cluster
        if len(name) > TOPIC_NAME_CHARACTERS_MAX:
            why = f"the key is too long for a stream: the name of its topic, {name[:40]}...,"
            why += f" may have at most {TOPIC_NAME_CHARACTERS_MAX} characters"
            raise StreamlogError(Reason.INVALID_TOPIC_NAME, why)
        if cluster.view.topic(name) is None:
            self.check("declare", key)
            create = partial(cluster.create_topic, name, partition_count=1, user=self._guard.user)
            settings = cluster.view.settings_for(STREAM) | {"message.timestamp.type": "append"}
            create = partial(create, overrides=settings)
            await self._change("CreateTopic", name, create, Reason.TOPIC_EXISTS)
        return self._stream(await cluster.wait_for_topic(name, NEW_TOPIC_MS))

    async def deletable(self, key: bytes) -> Topic | None:
        """Return the topic that `delete` would delete, or raise the error that it would raise."""
        topic = await self._topic(key, "delete")
        if topic and self._core.view.purpose_of(topic) != STREAM:
            why = f"topic {topic.name} was not created as a stream; use `streamlog topic delete`"
            raise StreamlogError(Reason.INVALID_REQUEST, why)
        return topic

    async def delete(self, key: bytes) -> bool:
        """Delete a stream's topic, and return whether it existed."""
        if (topic := await self.deletable(key)) is None:
            return False
        delete = partial(self._core.cluster.delete_topic, topic.name, topic_id=topic.topic_id)
        await self._change("DeleteTopic", topic.name, delete, Reason.UNKNOWN_TOPIC)
        # A node that did not know of the deletion would add the next entries to the deleted topic.
        await self._core.cluster.await_metadata(self._core.view.metadata_offset)
        return True

    async def _change(
        self, method: str, name: str, attempt: Callable[[], Awaitable[object]], harmless: Reason
    ) -> None:
        await self._guard.wait(Usage.CHANGE, 1)
        outcome = "CANCELLED"
        try:
            await retrying(attempt)
            outcome = "OK"
        except StreamlogError as error:
            outcome = error.reason.name
            if error.reason is not harmless:
                raise
        finally:
            self._guard.audit(method, {"name": name}, outcome)

    async def trim(self, stream: Stream, trim: Trim) -> int:
        """Remove a stream's oldest entries, and return their number."""
        self._guard.check("delete", TOPIC, name := stream.topic.name)
        stream.check_trim(trim)
        bounds = await stream.bounds()
        if (start := await stream.trim_point(trim, bounds)) == bounds.start:
            return 0
        count = await stream.length(bounds._replace(end=start))
        remove = partial(stream.remove_below, start)
        await self._change("TrimStream", name, remove, Reason.UNKNOWN_TOPIC)
        return count

    async def add(
        self,
        key: bytes,
        stream: Stream | None,
        fields: Sequence[bytes],
        trim: Trim | None,
        *,
        may_create: bool,
        bundle: Bundle | None = None,
    ) -> asyncio.Future[Added]:
        """Check an entry and queue it. The future gets its id, or an error, after the commit.

        `stream` is the result of `find` with the verb "send to". If it is None, the stream is created.
        `may_create` says whether that also happens if the stream is deleted before the commit.
        With a `bundle`, the entry is only added to that, and the future is done if its commit succeeds.
        """
        guard, flow, core, name = self._guard, self._flow, self._core, topic_of(self._vhost, key)
        config = writable_config(stream.topic) if stream else TopicConfig()
        record = _checked_record(name, config, fields)
        if trim is not None:
            self.check("delete", key)
        stream = stream or await self.create(key)
        topic, size_bytes = stream.topic, record.ByteSize()
        if topic.config.validates_schemas:
            await retrying(partial(core.topic_access.check_schemas, topic, [record], "the entry"))
        if trim is not None:
            stream.check_trim(trim)
            self._audit_trimming(topic)
        if not flow.may_publish:
            await flow.until_may_publish()
        added: asyncio.Future[Added] = asyncio.get_running_loop().create_future()
        create = partial(self.create, key) if may_create else None
        if bundle:
            part = bundle.part(partial(StreamPart, core, stream), topic.topic_id)
            part.additions.append(Addition(record, size_bytes, trim, create, added.set_result))
            part.results.append(added)
            bundle.charge(size_bytes)
            return added
        held_bytes = size_bytes + MESSAGE_OVERHEAD_BYTES

        def done(result: Added) -> None:
            flow.count_unstored(-held_bytes)
            core.destinations.unstored.give(guard.user, held_bytes)
            core.destinations.changes.notify_soon()
            with suppress(asyncio.InvalidStateError):  # The connection has ended.
                added.set_result(result)

        guard.charge(Usage.PRODUCE, size_bytes)
        flow.count_unstored(held_bytes)
        core.destinations.unstored.take(guard.user, held_bytes)
        core.destinations.stream_outlet(stream).add(
            Addition(record, size_bytes, trim, create, done)
        )
        return added

    def _audit_trimming(self, topic: Topic) -> None:
        """Audit only a session's first XADD with a trim, because programs send the trim every time."""
        if topic.topic_id not in self._audited:
            if len(self._audited) >= AUDITED_MAX:
                self._audited.clear()
            self._audited.add(topic.topic_id)
            self._guard.audit("TrimStream", {"name": topic.name}, "OK")


def _checked_record(topic: str, config: TopicConfig, fields: Sequence[bytes]) -> Record:
    if len(fields) > 2 * FIELDS_MAX:
        why = f"the entry has {len(fields) // 2:,} fields, and the limit is {FIELDS_MAX:,}"
        raise StreamlogError(Reason.INVALID_REQUEST, why)
    limit, size = config.max_batch_bytes, sum(map(len, fields))
    if size > limit or (size := (record := record_of(fields)).ByteSize()) > limit:
        why = f"the entry takes {size:,} bytes, but max.batch.bytes of topic {topic} is {limit:,}"
        raise StreamlogError(Reason.BATCH_TOO_LARGE, why)
    if config.compacts and not record.key:
        raise missing_key(topic, "an entry without the field 'key'")
    return record
