"""Runs one client's connection, whose requests start in order and are answered in order.

One task reads the requests and runs their handlers. Produce's handler returns once its batches are
appended, so several Produce requests wait for their commits together, in `open_requests`. As in
Kafka, any other request runs alone, so a connection holds at most one large response.

Invariants:
- A frame is read only after its length and its API were accepted, except within the bounds of
  `look_ahead`.
- A request that waits for a quota holds none of the node's budgets for longer than a second.
- After `close`, no request starts and no response is sent.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from replication.ports import CallFailed, Clock, FramedStream, UnaryHandler
from streamlog.access.permit import UserPermit
from streamlog.access.quotas import KEEP_ALIVE_METHODS
from streamlog.access.session import Session
from streamlog.model.access.rules import KAFKA_RULES, Callers, Rule, Usage
from streamlog.model.errors import StreamlogError
from streamlog.model.settings.live import LiveSettings
from streamlog.partitions.racks import Redirects
from streamlog.protocols.kafka.api import AnyApi, CloseConnection, Deferred, Request
from streamlog.protocols.kafka.codec import Malformed, Message
from streamlog.protocols.kafka.frames import Frame
from streamlog.protocols.kafka.groups.reset_audit import ResetAudit
from streamlog.protocols.kafka.handshake import Handshake
from streamlog.protocols.kafka.look_ahead import LookAhead
from streamlog.protocols.kafka.open_requests import OpenRequests
from streamlog.protocols.kafka.share.state import ShareConsumer
from streamlog.protocols.kafka.throttle import Throttle
from streamlog.serving.budget import ByteBudget
from streamlog.serving.call_counters import CountedCall
from streamlog.serving.error_mapping import to_streamlog_error

SERVICE: Final = "Kafka"
SMALL_BYTES: Final = 64 << 10
"""The largest frame of a login. Frames up to this size never wait for the node's budgets."""
OPEN_REQUESTS_MAX: Final = 128
ELEMENT_BYTES: Final = 200
"""The estimated memory for one decoded element and its part of the response."""
ELEMENTS_PER_TURN: Final = 64
"""Produce requests yield to the event loop after this many topics and partitions."""
IDLE_MS: Final = 600_000
"""The idle timeout that clients expect of a Kafka broker. They disconnect a minute earlier."""
HOLD_MS: Final = 10_000
"""How long a connection may hold part of a node's memory budget while others are waiting for it."""
_OTHER_PROTOCOLS: Final = {
    0x1603: "TLS",
    int.from_bytes(b"PR"): "gRPC",
    int.from_bytes(b"GE"): "HTTP",
}
"""Other protocols by their first two bytes, with which no allowed frame length begins."""


@dataclass(frozen=True, slots=True)
class Shared:
    """The state that all Kafka connections of a node share."""

    settings: LiveSettings
    clock: Clock
    methods: Mapping[str, tuple[str, UnaryHandler]]
    """The path and the access-checked handler of each native unary method."""
    counted: Callable[[str], CountedCall]
    requests: ByteBudget
    """The memory budget for large requests, held from before a frame is read until the next read.

    After that, the data plane's budget covers a Produce request.
    """
    answers: ByteBudget
    """The memory budget for unread responses. No Fetch starts while it is overdrawn."""
    read_ahead_bytes: Counter[str] = field(default_factory=Counter)
    """The bytes that each user's throttled connections have read ahead."""


@dataclass(slots=True)
class _Admitted:
    """A request whose API and size were accepted, with the limits that its user's quota sets."""

    api: AnyApi
    rule: Rule
    throttle: Throttle | None
    """The connection's throttle, or None if no quota applies to the request."""
    over_quota: StreamlogError | None = None
    record_bytes_max: int | None = None
    pause_ms: int = 0
    counted: CountedCall | None = None
    """The request's entry in the call metrics. It is set while a deferred response is outstanding."""


_OpenRequest = tuple[_Admitted, Frame]


class Connection:
    """Reads, admits, handles and answers the requests of one Kafka connection."""

    def __init__(
        self, stream: FramedStream, session: Session, handshake: Handshake, shared: Shared
    ) -> None:
        self.call, self.session = stream.call, session
        self._redirects, self._share_consumer = Redirects(), ShareConsumer()
        self._stream, self._handshake, self._shared = stream, handshake, shared
        self._reset_audit = ResetAudit(session.audit_change, shared.clock)
        self._frames = LookAhead(stream, shared.clock, shared.read_ahead_bytes)
        self._throttle: Throttle | None = None
        self._open_bytes_max = shared.settings.now.connection_inflight_bytes
        self._produce_requests = OpenRequests[_OpenRequest](self, shared.clock)
        self._turn_elements = 0
        self._opened_ms = self._active_ms = shared.clock.monotonic_ms()
        self._is_handling = False
        self._user = ""
        """The user whose share of the node's limits this connection counts against."""
        self._held_since_ms: dict[ByteBudget, float] = {}
        self._end: BaseException | None = None
        self._running = asyncio.timeout(None)
        """A timeout that `close` expires, to interrupt `run` wherever it is waiting."""

    async def run(self) -> str:
        """Serve the connection, and return why the node closed it.

        The reason is empty if the client closed it or it was idle.
        """
        try:
            async with self._running:
                while (start := await self._frames.next_frame()) is not None:
                    await self._take(start[0], self._handshake.key_of(start[1]))
                    if not self._user and self.session.user:
                        self._claim(self.session.user)
        except Exception as error:
            self._end = self._end or error
        finally:
            self._end = self._end or CloseConnection()
            self._frames.discard()
            await self._produce_requests.abandon()
        if isinstance(self._end, CloseConnection):
            return str(self._end)
        return "" if isinstance(self._end, CallFailed) else to_streamlog_error(self._end).message

    def close(self, why: BaseException) -> None:
        """Close the connection. Only the first reason is kept."""
        if self._end is None:
            self._end = why
            self._running.reschedule(asyncio.get_running_loop().time())

    @property
    def must_log_in(self) -> bool:
        """Whether the client has yet to complete a login that it needs."""
        return self.session.must_log_in

    def verify(self) -> None:
        """Raise StreamlogError if the login has expired or been revoked."""
        self.session.verify()

    def check_time(self, now_ms: float) -> None:
        """Enforce the time limits on idleness and held memory."""
        if now_ms - self._active_ms > IDLE_MS and not self._is_handling:
            self.close(CloseConnection())
        for budget, since_ms in self._held_since_ms.items():
            if now_ms - since_ms > HOLD_MS and budget.has_waiters:
                self.close(CloseConnection(f"it held memory that others need for {HOLD_MS} ms"))

    def _claim(self, user: str) -> None:
        self._user = user
        if not self._stream.claim(user):
            raise CloseConnection(f"{user} has used up its share of open.connections")

    async def _take(self, size: int, key: int) -> None:
        """Read and handle one request, and return when the next one may be read."""
        admitted = await self._admitted(size, key)
        api, usage, throttle = admitted.api, admitted.rule.usage, admitted.throttle
        requests, is_produce = self._shared.requests, usage is Usage.PRODUCE
        if is_produce:
            if throttle is not None:
                self._is_handling = True
                admitted.over_quota = await throttle.admit_produce(size)
                self._is_handling = False
            cost = max(size, self._open_bytes_max // OPEN_REQUESTS_MAX)
        # Any request but Produce runs alone, and so does one that exceeds the limit.
        allowed_bytes = max(self._open_bytes_max - cost, 0) if is_produce else 0
        while self._produce_requests.size_bytes > allowed_bytes:
            await self._produce_requests.answered.wait()
        if usage is Usage.FETCH:
            await self._shared.answers.take(0, self._user)
        if size > SMALL_BYTES:
            await requests.take(size, self._user)
            self._held_since_ms[requests] = self._shared.clock.monotonic_ms()
        try:
            try:
                frame = self._handshake.decoded(api, await self._frames.receive())
            except Malformed as error:
                raise CloseConnection(f"malformed {api.name} request: {error}") from None
            if is_produce:
                response = await self._handle(admitted, frame)
            else:
                self._is_handling = True
                if throttle is not None:
                    has_turn = await throttle.admit(usage, frame.body)
                    rate = throttle.quotas.rate(Usage.FETCH)
                    admitted.record_bytes_max = (rate or None) if has_turn else 0
                response = await self._handle(admitted, frame)
                self._is_handling = False
        finally:
            if size > SMALL_BYTES:
                del self._held_since_ms[requests]
                requests.give(size, self._user)
        if is_produce:
            deferred = response if isinstance(response, Deferred) else _Known(response)
            cost += frame.elements * ELEMENT_BYTES
            self._produce_requests.add((admitted, frame), deferred, cost)
            self._turn_elements += 1 + frame.elements
            if self._turn_elements < ELEMENTS_PER_TURN:
                return
            self._turn_elements = 0
        else:
            assert not isinstance(response, Deferred)
            answer = _encoded(admitted, frame, response)
            del frame, response  # A slow client must not make the node keep the records twice.
            if usage is Usage.FETCH and answer is not None:
                self.session.verify()  # A long poll may outlast a token.
            await self.send(answer)
            if self._handshake.refusal:
                raise CloseConnection(self._handshake.refusal)
        await asyncio.sleep(0)  # Frames that have arrived already must not keep others waiting.

    async def _admitted(self, size: int, key: int) -> _Admitted:
        """Check a request's API, size and login before its frame is read. Raises CloseConnection."""
        if other := _OTHER_PROTOCOLS.get(size >> 16):
            raise CloseConnection(f"the client speaks {other}, and this listener does not")
        if (api := self._handshake.apis.get(key)) is None:
            raise CloseConnection(f"no API with the key {key} is served")
        rule, size_max = KAFKA_RULES[api.name], SMALL_BYTES
        if rule.callers is not Callers.ANYBODY:
            if self._handshake.mechanism:
                raise CloseConnection(f"{api.name} in the middle of a login")
            await self.session.admit(f"/{SERVICE}/{api.name}")
            size_max += self._shared.settings.now.message_bytes
        if size > size_max:
            setting = " (message.bytes)" if size_max > SMALL_BYTES else ""
            raise CloseConnection(
                f"{api.name} of {size} bytes, at most {size_max} are allowed{setting}"
            )
        if rule.callers is Callers.ANYBODY or not self.session.has_quota:
            return _Admitted(api, rule, None)
        if self._throttle is None:
            keys = {key for key, each in self._handshake.apis.items() if _keeps_alive(each)}
            self._throttle = Throttle(self.session.quotas(), self._frames, keys, self._shared.clock)
        if _keeps_alive(api):
            self._throttle.has_member = True
            return _Admitted(api, rule, None)
        return _Admitted(api, rule, self._throttle)

    async def _handle(self, admitted: _Admitted, frame: Frame) -> Message | Deferred | None:
        api, rule = admitted.api, admitted.rule
        self._check_open()
        if rule.callers is not Callers.ANYBODY:
            self.session.verify()
        call = self.session.call(f"/{SERVICE}/{api.name}", rule, frame.client_id)
        request = Request(
            frame.body,
            frame.version,
            call,
            self._handshake.software,
            self._redirects,
            self._share_consumer,
            self._reset_audit,
            self._shared.methods,
            admitted.over_quota,
            admitted.record_bytes_max,
            self._opened_ms,
        )
        counted = self._shared.counted(call.method[1:])
        response: Message | Deferred | None = None
        refusal: StreamlogError | None = None
        try:
            if isinstance(call.permit, UserPermit):
                call.permit.check_request(frame.body)
            response = await api.handler(request)
        except CloseConnection:
            raise
        except Exception as error:
            refusal = to_streamlog_error(error)
            if api.refused is None:
                raise refusal from None
            response = api.refused(request, refusal)
        finally:
            if isinstance(response, Deferred):
                admitted.counted = counted
            else:
                counted.end(refusal)
        admitted.pause_ms = request.pause_ms
        return response

    # The steps of an answer. `OpenRequests` calls them for Produce.

    def answer_of(self, request: _OpenRequest, deferred: Deferred) -> bytes | None:
        """Encode a deferred response in its current state. Raises CloseConnection."""
        return _encoded(*request, deferred.response())

    def try_send(self, answer: bytes | None) -> bool:
        """Send an encoded response if that is possible without waiting. Return whether it was sent."""
        self._check_open()
        self._active_ms = self._shared.clock.monotonic_ms()
        return answer is None or (len(answer) <= SMALL_BYTES and self._stream.try_send(answer))

    async def send(self, answer: bytes | None) -> None:
        """Send an encoded response, and wait until the client has room for more."""
        self._active_ms = self._shared.clock.monotonic_ms()
        if answer is None:
            return
        self._check_open()
        if len(answer) <= SMALL_BYTES:
            await self._stream.send(answer)
            return
        answers, user = self._shared.answers, self._user
        answers.overdraw(len(answer), user)
        self._held_since_ms[answers] = self._active_ms
        try:
            await self._stream.send(answer)
        finally:
            del self._held_since_ms[answers]
            answers.give(len(answer), user)

    def release(self, request: _OpenRequest) -> None:
        """Record the end of a Produce request in the call metrics."""
        admitted, _ = request
        if admitted.counted is not None:
            admitted.counted.end()

    def _check_open(self) -> None:
        if self._end is not None:
            raise CloseConnection


class _Known(Deferred):
    """A Produce response that is already complete, and only waits for the earlier responses."""

    def __init__(self, response: Message | None) -> None:
        super().__init__()
        self._response, self.is_complete = response, True

    def response(self) -> Message | None:
        return self._response


def _keeps_alive(api: AnyApi) -> bool:
    return f"/{SERVICE}/{api.name}" in KEEP_ALIVE_METHODS


def _encoded(admitted: _Admitted, frame: Frame, response: Message | None) -> bytes | None:
    if admitted.throttle is not None:
        _apply_quota(admitted.throttle, admitted.rule.usage, response, admitted.pause_ms)
    return None if response is None else frame.answer(response)


def _apply_quota(throttle: Throttle, usage: Usage, response: Any, least_pause_ms: int) -> None:
    """Charge a response's records to the user's quota, and set its `throttle_time_ms`."""
    if usage is Usage.FETCH:
        partitions = (each for topic in response.responses for each in topic.partitions)
        if size_bytes := sum(len(each.records or b"") for each in partitions):
            throttle.charge(usage, size_bytes)
    pause_ms = max(throttle.pause_ms(usage), least_pause_ms)
    if hasattr(response, "throttle_time_ms"):
        response.throttle_time_ms = pause_ms
