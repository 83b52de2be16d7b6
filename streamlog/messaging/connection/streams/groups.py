"""Manages the consumer groups of Redis streams for one client, under its permissions and quotas.

A group is the native queue `TOPIC.GROUP` (`streamlog.queues.stream_groups`), and has the ACLs of
that queue. Every coroutine waits through a failover, and raises StreamlogError or GroupNotFound.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from copy import deepcopy
from hashlib import sha256
from typing import Any, Final, NamedTuple

from streamlog.messaging.connection.streams.streams import RedisStreams
from streamlog.messaging.connection.transaction import CommitBundle
from streamlog.messaging.core import MessagingCore
from streamlog.messaging.guard import NATIVE_QUEUE, AccessGuard
from streamlog.messaging.transport.stream import TopicStream
from streamlog.messaging.transport.stream_entries import FIXED_ID_TIME_MS, EntryId
from streamlog.messaging.waiting import OPERATION_TIMEOUT_S
from streamlog.model.access.rules import QuotaKind
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.values import to_text
from streamlog.queues.core.pending import DELETED_AT_ONCE
from streamlog.queues.stream_groups.pages import PAGE_ENTRIES_MAX, id_from_proto, id_to_proto
from streamlog.queues.v1 import stream_groups_pb2 as pb
from streamlog.queues.v1.owner_pb2 import Owner

NAME_BYTES_MAX: Final = 255
"""The longest name of a group or a consumer."""
_UNHASHED_NAME_CHARACTERS_MAX: Final = 168
"""The length at which a group's queue name is cut off. A hash then fills it up to the limit of 200."""
_READ_ONLY_VERBS: Final = (pb.GROUP_VERB_DESCRIBE, pb.GROUP_VERB_LIST_PENDING)
_AUDITED_METHODS: Final = {
    pb.GROUP_VERB_CREATE: "CreateQueue",
    pb.GROUP_VERB_DESTROY: "DeleteQueue",
    pb.GROUP_VERB_SET_ID: "SeekQueue",
    pb.GROUP_VERB_DELETE_HOLDER: "DeleteConsumer",
}


class GroupNotFound(Exception):
    """A Redis consumer group, or its stream, does not exist."""

    def __init__(self, key: bytes, name: bytes, *, has_stream: bool) -> None:
        super().__init__(key, name)
        self.key = key
        self.name = name
        self.has_stream = has_stream


class PendingEntry(NamedTuple):
    """An entry that was delivered and is not acknowledged yet."""

    id: EntryId
    consumer: bytes
    idle_ms: int
    deliveries: int


def group_queue_name(topic: str, group: bytes) -> str:
    """Return `TOPIC.GROUP`, the name of the native queue behind a Redis consumer group.

    Dots and other special characters in the group's name are escaped, so the last dot ends the topic's
    name. A name that is too long is cut off, and gets a hash instead.
    """
    underscore_escaped_name = group.replace(b"_", b"__")
    escaped_name = re.sub(rb"[^\w-]", lambda match: b"_%02x" % match[0][0], underscore_escaped_name)
    if len(name := f"{topic}.{escaped_name.decode()}") <= _UNHASHED_NAME_CHARACTERS_MAX:
        return name
    return name[:_UNHASHED_NAME_CHARACTERS_MAX] + sha256(name.encode()).hexdigest()[:32]


async def describe_stream_groups(
    core: MessagingCore, guard: AccessGuard, stream: TopicStream
) -> list[pb.GroupStatus]:
    """Describe a stream's consumer groups, leaving out any that the user may not describe."""
    topic = stream.topic
    prefix = f"{stream.topic.name}."[:_UNHASHED_NAME_CHARACTERS_MAX]
    statuses = await stream.retrying(lambda: core.stream_groups.groups_of(topic.topic_id, prefix))
    named_statuses = (
        (group_queue_name(topic.name, status.group.name), status) for status in statuses
    )
    return [
        status for name, status in named_statuses if guard.is_allowed("look at", NATIVE_QUEUE, name)
    ]


class StreamGroupHandle:
    """A handle on a Redis consumer group, which need not exist. An instance serves one command."""

    def __init__(
        self,
        core: MessagingCore,
        streams: RedisStreams,
        guard: AccessGuard,
        key: bytes,
        name: bytes,
    ) -> None:
        _check_name("group", name)
        self._core = core
        self._streams = streams
        self._guard = guard
        self.key = key
        self._group_name = name
        self._queue = group_queue_name(streams.topic_name(key), name)

    def check_permission(self, verb: pb.GroupVerb) -> None:
        """Raise PERMISSION_DENIED unless the user may apply the operation `verb` to this group."""
        permission_verb = "look at" if verb in _READ_ONLY_VERBS else "take from"
        self._streams.check_permission(permission_verb, self.key)
        display_name = f"the consumer group {to_text(self._group_name)!r}"
        self._guard.check(
            "change" if verb in _AUDITED_METHODS else permission_verb,
            NATIVE_QUEUE,
            self._queue,
            display_name,
        )

    async def create(self, after: EntryId | None, *, makes_stream: bool) -> bool:
        """Create the consumer group, and return False if it already exists.

        The group delivers the entries after the id `after`, or only future entries if that is None.
        """
        with suppress(
            GroupNotFound
        ):  # Workers ask at every start, and need not be allowed to create it.
            await self.call(self.new_request(pb.GROUP_VERB_LIST_PENDING))
            return False
        request = self.new_request(
            pb.GROUP_VERB_CREATE, name=self._group_name, first=after and id_to_proto(after)
        )
        try:
            return bool(await self._call_and_audit(request))
        except GroupNotFound:
            if not makes_stream:
                raise
        await self._streams.create(self.key)
        request.first.SetInParent()  # The end of a new stream lies before what others add now.
        return bool(await self._call_and_audit(request))

    async def set_id(self, after_id: EntryId | None) -> None:
        """Make the group deliver the entries after this id next, as XGROUP SETID does.

        None stands for the end of the stream. Pending entries stay pending.
        """
        await self._call_and_audit(
            self.new_request(pb.GROUP_VERB_SET_ID, first=after_id and id_to_proto(after_id))
        )

    async def destroy(self) -> None:
        """Delete the group."""
        self.check_permission(pb.GROUP_VERB_DESTROY)
        # Check first that the group exists, because a repeated deletion cannot find that out.
        await self.call(self.new_request(pb.GROUP_VERB_LIST_PENDING))
        await self._call_and_audit(self.new_request(pb.GROUP_VERB_DESTROY))

    async def add_consumer(self, name: bytes) -> int:
        """Add a consumer, and return 1 if it is new, or else 0."""
        return (await self.call(self.new_request(pb.GROUP_VERB_ADD_HOLDER, holder=name))).count

    async def delete_consumer(self, consumer_name: bytes) -> int:
        """Delete a consumer with its pending entries, and return how many pending entries it had."""
        total_deleted_count = deleted_count = await self._call_and_audit(
            self.new_request(pb.GROUP_VERB_DELETE_HOLDER, holder=consumer_name)
        )
        while deleted_count == DELETED_AT_ONCE:
            deleted_count = (
                await self.call(self.new_request(pb.GROUP_VERB_DELETE_HOLDER, holder=consumer_name))
            ).count
            total_deleted_count += deleted_count
        return total_deleted_count

    async def acknowledge(self, ids: list[EntryId]) -> int:
        """Acknowledge entries, and return how many of them were pending."""
        acknowledged_count = 0
        for chunk_start in range(0, len(ids), PAGE_ENTRIES_MAX):
            chunk_ids = map(id_to_proto, ids[chunk_start : chunk_start + PAGE_ENTRIES_MAX])
            acknowledged_count += (
                await self.call(self.new_request(pb.GROUP_VERB_ACKNOWLEDGE, ids=chunk_ids))
            ).count
        return acknowledged_count

    async def acknowledge_in_transaction(
        self, bundle: CommitBundle, ids: list[EntryId]
    ) -> Callable[[], int]:
        """Add an XACK of these entries to the Redis transaction that `bundle` collects.

        Return a function that, after the commit, gives how many of the entries were pending.
        """
        self.check_permission(pb.GROUP_VERB_ACKNOWLEDGE)
        if await self._streams.find(self.key, "look at") is None:
            raise GroupNotFound(self.key, self._group_name, has_stream=False)
        acknowledgement_part = bundle.acknowledgement_part(self._queue)
        first_index = len(acknowledgement_part.request.entries)
        new_ids = [entry_id for entry_id in ids if acknowledgement_part.add_if_new(entry_id)]
        acknowledgement_part.request.entries.extend(map(id_to_proto, new_ids))
        return lambda: sum(
            acknowledgement_part.were_pending[first_index : first_index + len(new_ids)]
        )

    async def describe(self) -> pb.GroupStatus:
        """Describe the group and its consumers."""
        return (await self.call(self.new_request(pb.GROUP_VERB_DESCRIBE))).groups[0]

    async def list_pending(
        self,
        id_range: tuple[EntryId, EntryId],
        count: int,
        consumer: bytes | None,
        idle_ms_min: int,
    ) -> list[PendingEntry]:
        """Return up to `count` pending entries between two ids, which are both included."""
        request = self.new_request(
            pb.GROUP_VERB_LIST_PENDING, holder=consumer, idle_ms_min=idle_ms_min
        )
        request.first.CopyFrom(id_to_proto(id_range[0]))
        request.last.CopyFrom(id_to_proto(id_range[1]))
        pending_entries: list[PendingEntry] = []
        while True:
            request.count = min(count - len(pending_entries), PAGE_ENTRIES_MAX + 1)
            page = await self.call(request)
            pending_entries += (
                PendingEntry(
                    EntryId(*id_from_proto(entry.id)), entry.holder, entry.idle_ms, entry.deliveries
                )
                for entry in page.entries
            )
            if not (page.is_full and page.HasField("next")):
                return pending_entries
            request.first.CopyFrom(page.next)

    def new_request(self, verb: pb.GroupVerb, **fields: Any) -> pb.GroupRequest:
        """Build a request to this group, with a random call id by which a retry is recognized."""
        _check_name("consumer", fields.get("holder") or b"")
        call_id = self._core.random.getrandbits(64)
        return pb.GroupRequest(verb=verb, queue=self._queue, call_id=call_id, **fields)

    async def call(self, request: pb.GroupRequest) -> pb.GroupResponse:
        """Check the permissions, and repeat a request until the group's coordinator answers it."""
        self.check_permission(request.verb)
        while stream := await self._streams.find(self.key, "look at"):
            try:
                return await self._call_coordinator(stream, deepcopy(request))
            except StreamlogError as error:
                if error.reason is Reason.UNKNOWN_QUEUE and request.verb == pb.GROUP_VERB_DESTROY:
                    return pb.GroupResponse()
                if error.reason is Reason.UNKNOWN_QUEUE:
                    break
                if not self._core.topic_access.is_deleted(stream.topic.topic_id):
                    raise
        raise GroupNotFound(self.key, self._group_name, has_stream=stream is not None)

    async def _call_coordinator(
        self, stream: TopicStream, request: pb.GroupRequest
    ) -> pb.GroupResponse:
        caller = Owner(user=self._guard.user)
        request.topic_id = stream.topic.topic_id
        request.fixed_time_ms = 0 if stream.has_append_times else FIXED_ID_TIME_MS
        if request.verb in (pb.GROUP_VERB_CREATE, pb.GROUP_VERB_SET_ID):
            caller.given_roles.extend(self._guard.roles)
            await _fill_in_request_offset(stream, request)

        async def attempt() -> pb.GroupResponse:
            try:
                return await self._core.stream_groups.call(request, caller)
            finally:
                request.is_repeated = True

        is_wait_request = request.verb == pb.GROUP_VERB_WAIT
        return await stream.retrying(attempt, None if is_wait_request else OPERATION_TIMEOUT_S)

    async def _call_and_audit(self, request: pb.GroupRequest) -> int:
        """Send a request that changes the group, charge it to the user's quota, and audit it.

        Return the `count` of the response.
        """
        self.check_permission(request.verb)
        await self._guard.wait_for_quota(QuotaKind.CHANGE, 1)
        audit_fields = {"queue": self._queue}
        outcome = "CANCELLED"
        if request.HasField("holder"):
            audit_fields["consumer"] = request.holder.decode(errors="backslashreplace")
        try:
            count = (await self.call(request)).count
            is_existing_group = request.verb == pb.GROUP_VERB_CREATE and not count
            outcome = Reason.QUEUE_EXISTS.name if is_existing_group else "OK"
        except GroupNotFound:
            outcome = ""
            raise
        except StreamlogError as error:
            outcome = error.reason.name
            raise
        finally:
            if outcome:
                self._guard.audit(_AUDITED_METHODS[request.verb], audit_fields, outcome)
        return count


async def _fill_in_request_offset(stream: TopicStream, request: pb.GroupRequest) -> None:
    """Fill in the offset from which a consumer group is to deliver, in a create or set-id request.

    It is the offset that follows the request's id. A request without an id gets the id of the stream's
    last entry.
    """
    bounds = await stream.read_bounds()
    if request.HasField("first"):
        request.offset = await stream.first_offset_from_id(
            EntryId(*id_from_proto(request.first)).plus(1), bounds
        )
    else:
        request.offset = bounds.end
        request.first.CopyFrom(id_to_proto(await stream.last_id(bounds)))


def _check_name(name_kind: str, name: bytes) -> None:
    if len(name) > NAME_BYTES_MAX:
        error_message = f"the name of the {name_kind} has {len(name):,} bytes, and the limit is {NAME_BYTES_MAX}"
        raise StreamlogError(Reason.INVALID_REQUEST, error_message)
