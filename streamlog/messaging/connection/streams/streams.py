"""Finds, creates and changes Redis streams for one client, under its user's permissions and quotas.

A stream has the ACLs of its topic. Trimming needs the permission to delete, as in every protocol.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from streamlog.cluster.metadata.checks import TOPIC_NAME_CHARACTERS_MAX
from streamlog.cluster.metadata.state import Topic
from streamlog.messaging.connection.flow import FlowControl
from streamlog.messaging.connection.streams.names import stream_topic_name
from streamlog.messaging.connection.streams.part import StreamCommitPart
from streamlog.messaging.connection.transaction import CommitBundle
from streamlog.messaging.core import MessagingCore
from streamlog.messaging.guard import AccessGuard
from streamlog.messaging.hosts.storage import NEW_TOPIC_TIMEOUT_MS
from streamlog.messaging.transport.stream import StreamTrim, TopicStream
from streamlog.messaging.transport.stream_entries import FIELDS_MAX, fields_to_record
from streamlog.messaging.transport.stream_writer import PendingAddition
from streamlog.messaging.transport.writers import MESSAGE_OVERHEAD_BYTES
from streamlog.messaging.waiting import retrying
from streamlog.model.access.rules import QuotaKind
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import TOPIC
from streamlog.model.messaging.values import to_text
from streamlog.model.settings.topic import STREAM_PURPOSE, TopicConfig
from streamlog.partitions.append import writable_config
from streamlog.partitions.keys import missing_key_error
from streamlog.v1.record_pb2 import Record

AUDITED_TRIMS_MAX: Final = 1_000
"""How many streams a connection remembers as having had a trimming XADD written to the audit log.

Only the first such XADD to a stream is audited. At this limit, the connection forgets them all.
"""
NEW_STREAM_GRACE_S: Final = 0.25
"""How long the deletion of a stream waits if that stream has never had an entry."""
WRITABLE_STREAMS_MAX: Final = 100
"""The most streams for which a session remembers that it may add entries."""


class _WritableStream(NamedTuple):
    """An existing stream to which a user may add entries."""

    stream: TopicStream
    create: Callable[[], Awaitable[object]]
    """A function that creates the stream again if it is deleted."""
    plain_bytes_max: int
    """The size up to which an entry with only the field `value` needs no further check, or else -1."""


class RedisStreams:
    """Finds, creates, deletes and changes streams. The coroutines raise StreamlogError."""

    def __init__(
        self, core: MessagingCore, vhost: str, guard: AccessGuard, flow: FlowControl
    ) -> None:
        self._core = core
        self._vhost = vhost
        self._guard = guard
        self._flow = flow
        self._audited_topic_ids: set[int] = set()
        self._writable_streams: dict[bytes, _WritableStream] = {}
        """A cache, by key, of existing streams to which the user may add entries.

        It is valid only while the cluster's metadata is at the offset `_cache_metadata_offset`.
        """
        self._cache_metadata_offset = -1

    def topic_name(self, key: bytes) -> str:
        """Return the name of a stream's topic, which need not exist."""
        return stream_topic_name(self._vhost, key)

    def exists(self, key: bytes) -> bool:
        """Return whether this node's metadata has the topic of a stream. No permission is checked."""
        return self._core.view.topic(stream_topic_name(self._vhost, key)) is not None

    def check_visible(self, key: bytes) -> None:
        """Raise PERMISSION_DENIED unless the user may describe the key's topic."""
        self.check_permission("look at", key)

    def check_permission(self, verb: str, key: bytes) -> None:
        """Raise PERMISSION_DENIED unless the user may do `verb`, such as "send to", with a stream."""
        if self._guard.user:
            topic_name = stream_topic_name(self._vhost, key)
            key_text = to_text(key[:TOPIC_NAME_CHARACTERS_MAX])
            self._guard.check(
                verb,
                TOPIC,
                topic_name,
                "" if topic_name == key_text else f"the stream {key_text!r}",
            )

    async def exists_in_latest_metadata(self, key: bytes) -> bool:
        """Return whether the key's topic exists according to the controllers' latest metadata."""
        await retrying(self._core.cluster.operations.fetch_current_metadata)
        return self.exists(key)

    async def find(self, key: bytes, verb: str) -> TopicStream | None:
        """Check that the user may do `verb` with a stream, and return the stream, or None if missing."""
        topic = await self._find_topic(key, verb)
        return self._as_stream(topic) if topic else None

    async def _find_topic(self, key: bytes, verb: str) -> Topic | None:
        name = stream_topic_name(self._vhost, key)
        view = self._core.view
        self.check_permission(verb, key)
        if view.topic(name) is None:  # Another node may just have created it.
            await retrying(self._core.cluster.operations.fetch_current_metadata)
        return view.topic(name)

    def _as_stream(self, topic: Topic) -> TopicStream:
        if (partition_count := len(topic.partitions)) > 1:
            error_message = f"topic {topic.name} has {partition_count} partitions, but a stream needs a topic with one"
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)
        return TopicStream(topic, self._core.topic_access)

    async def create(self, key: bytes) -> TopicStream:
        """Return a stream, after creating it if it does not exist."""
        name = stream_topic_name(self._vhost, key)
        cluster = self._core.cluster
        if len(name) > TOPIC_NAME_CHARACTERS_MAX:
            error_message = (
                f"the key is too long for a stream: the name of its topic, {name[:40]}...,"
            )
            error_message += f" may have at most {TOPIC_NAME_CHARACTERS_MAX} characters"
            raise StreamlogError(Reason.INVALID_TOPIC_NAME, error_message)
        if cluster.view.topic(name) is None:
            self.check_permission("declare", key)
            create = partial(cluster.create_topic, name, partition_count=1, user=self._guard.user)
            settings = cluster.view.settings_for_purpose(STREAM_PURPOSE) | {
                "message.timestamp.type": "append"
            }
            create = partial(create, overrides=settings)
            await self._change_and_audit("CreateTopic", name, create, Reason.TOPIC_EXISTS)
        return self._as_stream(await cluster.wait_for_topic(name, NEW_TOPIC_TIMEOUT_MS))

    async def find_deletable(self, key: bytes) -> Topic | None:
        """Check that a stream may be deleted, and return its topic, or None if it does not exist.

        Raises StreamlogError if the user lacks the permission, or the topic was not created as a
        stream.
        """
        topic = await self._find_topic(key, "delete")
        if topic and self._core.view.purpose_of(topic) != STREAM_PURPOSE:
            error_message = (
                f"topic {topic.name} was not created as a stream; use `streamlog topic delete`"
            )
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)
        return topic

    async def delete(self, key: bytes) -> bool:
        """Delete a stream's topic, and return whether it existed."""
        if (topic := await self.find_deletable(key)) is None:
            return False
        await self._let_first_entries_in(TopicStream(topic, self._core.topic_access))
        delete = partial(self._core.cluster.delete_topic, topic.name, topic_id=topic.topic_id)
        await self._change_and_audit("DeleteTopic", topic.name, delete, Reason.UNKNOWN_TOPIC)
        # A node that did not know of the deletion would add the next entries to the deleted topic.
        await self._core.cluster.await_metadata(self._core.view.metadata_offset)
        return True

    async def _let_first_entries_in(self, stream: TopicStream) -> None:
        """Give the XADDs that have just created a stream time to store their entries.

        Creating a stream takes longer than deleting it, so repeated deletions would starve them.
        """
        with suppress(TimeoutError, StreamlogError):
            async with asyncio.timeout(4 * NEW_STREAM_GRACE_S):
                if not (await stream.read_bounds()).end:
                    await asyncio.sleep(NEW_STREAM_GRACE_S)

    async def _change_and_audit(
        self,
        audit_method: str,
        topic_name: str,
        make_change: Callable[[], Awaitable[object]],
        ignored_reason: Reason,
    ) -> None:
        await self._guard.wait_for_quota(QuotaKind.CHANGE, 1)
        outcome = "CANCELLED"
        try:
            await retrying(make_change)
            outcome = "OK"
        except StreamlogError as error:
            outcome = error.reason.name
            if error.reason is not ignored_reason:
                raise
        finally:
            self._guard.audit(audit_method, {"name": topic_name}, outcome)

    async def trim(self, stream: TopicStream, trim: StreamTrim) -> int:
        """Remove a stream's oldest entries as `trim` says, and return how many were removed."""
        self._guard.check("delete", TOPIC, name := stream.topic.name)
        stream.check_trim(trim)
        bounds = await stream.read_bounds()
        if (new_start_offset := await stream.start_after_trim(trim, bounds)) == bounds.start:
            return 0
        trimmed_count = await stream.length(bounds._replace(end=new_start_offset))
        remove = partial(stream.remove_below, new_start_offset)
        await self._change_and_audit("TrimStream", name, remove, Reason.UNKNOWN_TOPIC)
        return trimmed_count

    async def add(
        self,
        key: bytes,
        stream: TopicStream | None,
        fields: Sequence[bytes],
        trim: StreamTrim | None,
        *,
        may_create: bool,
        bundle: CommitBundle | None = None,
    ) -> asyncio.Future[PendingAddition]:
        """Validate the entry of an XADD and start appending it. The future has the entry with its result.

        `stream` is the result of `find` with the verb "send to". If that is None, the stream is created.
        `may_create` says whether the stream is also created again if it is deleted before the entry is
        stored. With a `bundle`, the entry only joins that transaction, and the future completes if the
        transaction commits.
        """
        core = self._core
        topic_name = stream_topic_name(self._vhost, key)
        config = writable_config(stream.topic) if stream else TopicConfig()
        record = _checked_record(topic_name, config, fields)
        if trim is not None:
            self.check_permission("delete", key)
        stream = stream or await self.create(key)
        topic = stream.topic
        if topic.config.validates_schemas:
            await retrying(partial(core.topic_access.check_schemas, topic, [record], "the entry"))
        if trim is not None:
            self._check_and_audit_trim(stream, trim)
        if not self._flow.may_publish:
            await self._flow.wait_until_may_publish()
        result_future: asyncio.Future[PendingAddition] = asyncio.get_running_loop().create_future()

        def on_result() -> None:
            with suppress(asyncio.InvalidStateError):  # The connection has ended.
                result_future.set_result(addition)

        recreate_stream = partial(self.create, key) if may_create else None
        addition = PendingAddition(record, record.ByteSize(), trim, recreate_stream, on_result)
        if bundle:
            part = bundle.get_or_add_part(partial(StreamCommitPart, core, stream), topic.topic_id)
            part.additions.append(addition)
            part.results.append(result_future)
            bundle.charge(addition.size_bytes)
        else:
            self._store(stream, addition)
        return result_future

    def try_add(
        self,
        key: bytes,
        fields: Sequence[bytes],
        trim: StreamTrim | None,
        may_create: bool,
        on_result: Callable[[], None],
    ) -> PendingAddition | None:
        """Validate the entry of an XADD and start appending it, without waiting. Raises StreamlogError.

        The checks are those of `find` and `add`. Return None if they would have to wait, because this node
        does not know the stream or because the topic validates schemas. `FlowControl.may_publish` must
        have been true since the entry arrived.
        """
        if self._cache_metadata_offset != (metadata_offset := self._core.view.metadata_offset):
            self._cache_metadata_offset = metadata_offset
            self._writable_streams.clear()
        if (writable := self._writable_streams.get(key) or self._find_writable(key)) is None:
            return None
        stream, recreate_stream, plain_bytes_max = writable
        if len(fields) == 2 and fields[0] == b"value" and len(fields[1]) <= plain_bytes_max:
            record = Record(value=fields[1])
        else:
            record = _checked_record(stream.topic.name, stream.topic.config, fields)
        if trim is not None:
            self.check_permission("delete", key)
            self._check_and_audit_trim(stream, trim)
        addition = PendingAddition(
            record, record.ByteSize(), trim, recreate_stream if may_create else None, on_result
        )
        self._store(stream, addition)
        return addition

    def _find_writable(self, key: bytes) -> _WritableStream | None:
        self.check_permission("send to", key)
        topic = self._core.view.topic(stream_topic_name(self._vhost, key))
        if topic is None or topic.config.validates_schemas:
            return None
        stream = self._as_stream(topic)
        config = writable_config(topic)
        if len(self._writable_streams) >= WRITABLE_STREAMS_MAX:
            self._writable_streams.clear()
        plain_bytes_max = -1 if config.is_compacted else config.max_batch_bytes // 2
        writable = _WritableStream(stream, partial(self.create, key), plain_bytes_max)
        return self._writable_streams.setdefault(key, writable)

    def _store(self, stream: TopicStream, addition: PendingAddition) -> None:
        if self._guard.user:
            self._guard.charge_quota(QuotaKind.PRODUCE, addition.size_bytes)
        addition.release = hold = self._flow.hold_unstored_bytes
        hold(addition.size_bytes + MESSAGE_OVERHEAD_BYTES)
        self._core.destinations.stream_writer(stream).add(addition)

    def _check_and_audit_trim(self, stream: TopicStream, trim: StreamTrim) -> None:
        stream.check_trim(trim)
        self._audit_trimming(stream.topic)

    def _audit_trimming(self, topic: Topic) -> None:
        """Write an XADD that trims a stream to the audit log, but only once for each stream and session.

        Programs send the same trim option with every XADD.
        """
        if topic.topic_id not in self._audited_topic_ids:
            if len(self._audited_topic_ids) >= AUDITED_TRIMS_MAX:
                self._audited_topic_ids.clear()
            self._audited_topic_ids.add(topic.topic_id)
            self._guard.audit("TrimStream", {"name": topic.name}, "OK")


def _checked_record(topic: str, config: TopicConfig, fields: Sequence[bytes]) -> Record:
    if len(fields) > 2 * FIELDS_MAX:
        error_message = (
            f"the entry has {len(fields) // 2:,} fields, and the limit is {FIELDS_MAX:,}"
        )
        raise StreamlogError(Reason.INVALID_REQUEST, error_message)
    limit_bytes = config.max_batch_bytes
    size_bytes = sum(map(len, fields))
    if (
        size_bytes > limit_bytes
        or (size_bytes := (record := fields_to_record(fields)).ByteSize()) > limit_bytes
    ):
        error_message = f"the entry takes {size_bytes:,} bytes, but max.batch.bytes of topic {topic} is {limit_bytes:,}"
        raise StreamlogError(Reason.BATCH_TOO_LARGE, error_message)
    if config.is_compacted and not record.key:
        raise missing_key_error(topic, "an entry without the field 'key'")
    return record
