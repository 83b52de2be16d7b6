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
from typing import Any, Final, cast

from replication.pieces import Pieces
from replication.ports import CallFailed, Clock, FramedStream, UnaryHandler
from streamlog.access.permit import UserPermit
from streamlog.access.quotas import KEEP_ALIVE_METHODS
from streamlog.access.session import LoginSession
from streamlog.model.access.rules import KAFKA_RULES, AccessRule, AllowedCallers, QuotaKind
from streamlog.model.errors import StreamlogError
from streamlog.model.settings.live import LiveSettings
from streamlog.partitions.racks import ReaderRedirects
from streamlog.protocols.kafka.api import AnyApi, CloseConnection, DeferredResponse, KafkaRequest
from streamlog.protocols.kafka.codec import Malformed, Message
from streamlog.protocols.kafka.frames import KafkaRequestFrame
from streamlog.protocols.kafka.groups.reset_audit import OffsetResetAudit
from streamlog.protocols.kafka.handshake import KafkaHandshake
from streamlog.protocols.kafka.look_ahead import LookAheadReader
from streamlog.protocols.kafka.open_requests import OpenRequests
from streamlog.protocols.kafka.share.state import ShareConsumer
from streamlog.protocols.kafka.throttle import KafkaThrottle
from streamlog.serving.budget import ByteBudget
from streamlog.serving.call_counters import CountedCall
from streamlog.serving.error_mapping import to_streamlog_error

SERVICE: Final = "Kafka"
SMALL_FRAME_BYTES: Final = 64 << 10
"""The size up to which a Kafka request or response does not count against the node's memory budgets.

It is also the size limit for the requests that a client may send before it has logged in.
"""
OPEN_REQUESTS_MAX: Final = 128
ELEMENT_BYTES: Final = 200
"""The estimated memory for one decoded array element of a request, such as a topic or a partition.

It includes that element's part of the response.
"""
ELEMENTS_PER_TURN: Final = 64
"""Produce requests yield to the event loop after this many topics and partitions."""
IDLE_TIMEOUT_MS: Final = 600_000
"""The idle timeout that clients expect of a Kafka broker. They disconnect a minute earlier."""
BUDGET_HOLD_MS_MAX: Final = 10_000
"""How long a connection may hold part of a node's memory budget while others are waiting for it."""
_OTHER_PROTOCOLS: Final = {
    0x1603: "TLS",
    int.from_bytes(b"PR"): "gRPC",
    int.from_bytes(b"GE"): "HTTP",
}
"""The names of protocols that a client may speak by mistake, keyed by their first two bytes.

No allowed length of a Kafka frame begins with those bytes.
"""


@dataclass(frozen=True, slots=True)
class KafkaNodeState:
    """The state that all Kafka connections of a node share."""

    settings: LiveSettings
    clock: Clock
    native_methods: Mapping[str, tuple[str, UnaryHandler]]
    """The path and the access-checked handler of each native unary method."""
    count_call: Callable[[str], CountedCall]
    request_budget: ByteBudget
    """Limits the memory that large Kafka requests use on this node.

    A connection reserves a request's size before it reads the frame, and releases it when the handler
    returns. After that, the data plane's budget covers a Produce request.
    """
    response_budget: ByteBudget
    """Limits the memory for large responses that clients have not read yet.

    No Fetch request starts while the limit is exceeded.
    """
    read_ahead_bytes: Counter[str] = field(default_factory=Counter)
    """The bytes of later requests that throttled connections have already buffered, by user.

    A throttled connection reads ahead to notice heartbeats that wait behind the throttled request.
    """


@dataclass(slots=True)
class _AdmittedRequest:
    """A Kafka request that has passed the checks of its API key, size and login.

    It carries the request's handler, access rule and any limits from the user's quota.
    """

    api: AnyApi
    rule: AccessRule
    throttle: KafkaThrottle | None
    """The connection's throttle, or None if no quota applies to the request."""
    quota_error: StreamlogError | None = None
    record_bytes_max: int | None = None
    pause_ms: int = 0
    counted_call: CountedCall | None = None
    """The request's entry in the call metrics. It is set while a deferred response is outstanding."""


_OpenRequest = tuple[_AdmittedRequest, KafkaRequestFrame]


class KafkaServerConnection:
    """One client's Kafka connection. It reads requests, runs their handlers, and responds in order."""

    def __init__(
        self,
        stream: FramedStream,
        session: LoginSession,
        handshake: KafkaHandshake,
        shared: KafkaNodeState,
    ) -> None:
        self.call = stream.call
        self.session = session
        self._follower_redirects = ReaderRedirects()
        self._share_consumer = ShareConsumer()
        self._stream = stream
        self._handshake = handshake
        self._node_state = shared
        self._offset_reset_audit = OffsetResetAudit(session.audit_change, shared.clock)
        self._frames = LookAheadReader(stream, shared.clock, shared.read_ahead_bytes)
        self._throttle: KafkaThrottle | None = None
        self._inflight_bytes_max = shared.settings.current.connection_inflight_bytes
        self._produce_requests = OpenRequests[_OpenRequest](self, shared.clock)
        self._decoded_elements_since_yield = 0
        self._opened_ms = self._last_active_ms = shared.clock.monotonic_ms()
        self._is_handling_request = False
        self._user = ""
        """The user whose share of the node's limits this connection counts against."""
        self._budget_held_since_ms: dict[ByteBudget, float] = {}
        self._close_reason: BaseException | None = None
        self._cancel_scope = asyncio.timeout(None)
        """A timeout that `close` expires, to interrupt `run` wherever it is waiting."""

    async def run(self) -> str:
        """Serve the connection, and return why the node closed it.

        The reason is empty if the client closed it or it was idle.
        """
        try:
            async with self._cancel_scope:
                while (frame_size_and_prefix := await self._frames.next_frame()) is not None:
                    await self._serve_request(
                        frame_size_and_prefix[0],
                        self._handshake.api_key_of(frame_size_and_prefix[1]),
                    )
                    if not self._user and self.session.user:
                        self._enforce_user_connection_limit(self.session.user)
        except Exception as error:
            self._close_reason = self._close_reason or error
        finally:
            self._close_reason = self._close_reason or CloseConnection()
            self._frames.discard()
            await self._produce_requests.abandon()
        if isinstance(self._close_reason, CloseConnection):
            return str(self._close_reason)
        return (
            ""
            if isinstance(self._close_reason, CallFailed)
            else to_streamlog_error(self._close_reason).message
        )

    def close(self, why: BaseException) -> None:
        """Close the connection because of `why`. If it is already closing, the earlier reason stays."""
        if self._close_reason is None:
            self._close_reason = why
            self._cancel_scope.reschedule(asyncio.get_running_loop().time())

    @property
    def must_log_in(self) -> bool:
        """Whether a login is required and the client has not completed it yet."""
        return self.session.must_log_in

    def verify_login(self) -> None:
        """Raise StreamlogError if the login has expired or been revoked."""
        self.session.verify()

    def check_timeouts(self, now_ms: float) -> None:
        """Close the connection if it has been idle too long, or has held scarce memory too long.

        Memory is scarce while other connections are waiting for the same budget of the node.
        """
        if now_ms - self._last_active_ms > IDLE_TIMEOUT_MS and not self._is_handling_request:
            self.close(CloseConnection())
        for budget, since_ms in self._budget_held_since_ms.items():
            if now_ms - since_ms > BUDGET_HOLD_MS_MAX and budget.has_waiters:
                self.close(
                    CloseConnection(f"it held memory that others need for {BUDGET_HOLD_MS_MAX} ms")
                )

    def _enforce_user_connection_limit(self, user: str) -> None:
        self._user = user
        if not self._stream.claim(user):
            raise CloseConnection(f"{user} has used up its share of open.connections")

    async def _serve_request(self, frame_size: int, api_key: int) -> None:
        """Read and handle one request, and return when the next one may be read."""
        admitted_request = await self._check_request_before_reading(frame_size, api_key)
        api = admitted_request.api
        quota_kind = admitted_request.rule.quota_kind
        throttle = admitted_request.throttle
        request_budget = self._node_state.request_budget
        is_produce = quota_kind is QuotaKind.PRODUCE
        if is_produce:
            if throttle is not None:
                self._is_handling_request = True
                admitted_request.quota_error = await throttle.admit_produce(frame_size)
                self._is_handling_request = False
            inflight_cost_bytes = max(frame_size, self._inflight_bytes_max // OPEN_REQUESTS_MAX)
        # Any request but Produce runs alone, and so does one that exceeds the limit.
        earlier_requests_bytes_max = (
            max(self._inflight_bytes_max - inflight_cost_bytes, 0) if is_produce else 0
        )
        while self._produce_requests.size_bytes > earlier_requests_bytes_max:
            await self._produce_requests.answered_wakeup.wait()
        if quota_kind is QuotaKind.FETCH:
            await self._node_state.response_budget.take(0, self._user)
        if frame_size > SMALL_FRAME_BYTES:
            await request_budget.take(frame_size, self._user)
            self._budget_held_since_ms[request_budget] = self._node_state.clock.monotonic_ms()
        try:
            try:
                frame = self._handshake.decode_frame(api, await self._frames.receive())
            except Malformed as error:
                raise CloseConnection(f"malformed {api.name} request: {error}") from None
            if is_produce:
                response = await self._run_handler(admitted_request, frame)
            else:
                self._is_handling_request = True
                if throttle is not None:
                    is_within_quota = await throttle.admit(quota_kind, frame.body)
                    fetch_bytes_per_second = throttle.quotas.rate(QuotaKind.FETCH)
                    admitted_request.record_bytes_max = (
                        (fetch_bytes_per_second or None) if is_within_quota else 0
                    )
                response = await self._run_handler(admitted_request, frame)
                self._is_handling_request = False
        finally:
            if frame_size > SMALL_FRAME_BYTES:
                del self._budget_held_since_ms[request_budget]
                request_budget.give_back(frame_size, self._user)
        if is_produce:
            deferred_response = (
                response if isinstance(response, DeferredResponse) else _CompletedResponse(response)
            )
            inflight_cost_bytes += frame.element_count * ELEMENT_BYTES
            self._produce_requests.add(
                (admitted_request, frame), deferred_response, inflight_cost_bytes
            )
            self._decoded_elements_since_yield += 1 + frame.element_count
            if self._decoded_elements_since_yield < ELEMENTS_PER_TURN:
                return
            self._decoded_elements_since_yield = 0
        else:
            assert not isinstance(response, DeferredResponse)
            encoded_response = _encode_response(admitted_request, frame, response)
            del frame, response  # A slow client must not make the node keep the records twice.
            if quota_kind is QuotaKind.FETCH and encoded_response is not None:
                self.session.verify()  # A long poll may outlast a token.
            await self.send(encoded_response)
            if self._handshake.close_reason:
                raise CloseConnection(self._handshake.close_reason)
        await asyncio.sleep(0)  # Frames that have arrived already must not keep others waiting.

    async def _check_request_before_reading(
        self, frame_size: int, api_key: int
    ) -> _AdmittedRequest:
        """Check a request's API, size and login before its frame is read. Raises CloseConnection."""
        if other_protocol := _OTHER_PROTOCOLS.get(frame_size >> 16):
            raise CloseConnection(f"the client speaks {other_protocol}, and this listener does not")
        if (api := self._handshake.apis.get(api_key)) is None:
            raise CloseConnection(f"no API with the key {api_key} is served")
        rule = KAFKA_RULES[api.name]
        frame_size_max = SMALL_FRAME_BYTES
        if rule.callers is not AllowedCallers.ANYBODY:
            if self._handshake.mechanism:
                raise CloseConnection(f"{api.name} in the middle of a login")
            await self.session.authenticate_if_needed(f"/{SERVICE}/{api.name}")
            frame_size_max += self._node_state.settings.current.message_bytes
        if frame_size > frame_size_max:
            setting_hint = " (message.bytes)" if frame_size_max > SMALL_FRAME_BYTES else ""
            raise CloseConnection(
                f"{api.name} of {frame_size} bytes, at most {frame_size_max} are allowed{setting_hint}"
            )
        if rule.callers is AllowedCallers.ANYBODY or not self.session.has_quota:
            return _AdmittedRequest(api, rule, None)
        if self._throttle is None:
            keep_alive_keys = {
                key
                for key, served_api in self._handshake.apis.items()
                if _is_heartbeat_or_lease_api(served_api)
            }
            self._throttle = KafkaThrottle(
                self.session.quotas(), self._frames, keep_alive_keys, self._node_state.clock
            )
        if _is_heartbeat_or_lease_api(api):
            self._throttle.has_seen_keep_alive = True
            return _AdmittedRequest(api, rule, None)
        return _AdmittedRequest(api, rule, self._throttle)

    async def _run_handler(
        self, admitted_request: _AdmittedRequest, frame: KafkaRequestFrame
    ) -> Message | DeferredResponse | None:
        api = admitted_request.api
        rule = admitted_request.rule
        self._check_open()
        if rule.callers is not AllowedCallers.ANYBODY:
            self.session.verify()
        call = self.session.call_for_method(f"/{SERVICE}/{api.name}", rule, frame.client_id)
        request = KafkaRequest(
            frame.body,
            frame.version,
            call,
            self._handshake.client_software,
            self._follower_redirects,
            self._share_consumer,
            self._offset_reset_audit,
            self._node_state.native_methods,
            admitted_request.quota_error,
            admitted_request.record_bytes_max,
            self._opened_ms,
        )
        counted_call = self._node_state.count_call(call.method[1:])
        response: Message | DeferredResponse | None = None
        refusal: StreamlogError | None = None
        try:
            if isinstance(call.permit, UserPermit):
                call.permit.check_request(frame.body)
            response = await api.handler(request)
        except CloseConnection:
            raise
        except Exception as error:
            refusal = to_streamlog_error(error)
            if api.error_response is None:
                raise refusal from None
            response = api.error_response(request, refusal)
        finally:
            if isinstance(response, DeferredResponse):
                admitted_request.counted_call = counted_call
            else:
                counted_call.end(refusal)
        admitted_request.pause_ms = request.pause_ms
        return response

    # The steps of an answer. `OpenRequests` calls them for Produce.

    def encode_deferred_response(
        self, request: _OpenRequest, deferred_response: DeferredResponse
    ) -> bytes | None:
        """Encode a Produce response with its results so far. Raises CloseConnection.

        Return None if the client expects no response.
        """
        return cast("bytes | None", _encode_response(*request, deferred_response.response()))

    def try_send(self, encoded_response: bytes | None) -> bool:
        """Send an encoded response if that is possible without waiting. Return whether it was sent."""
        self._check_open()
        self._last_active_ms = self._node_state.clock.monotonic_ms()
        return encoded_response is None or (
            len(encoded_response) <= SMALL_FRAME_BYTES and self._stream.try_send(encoded_response)
        )

    async def send(self, answer: bytes | Pieces | None) -> None:
        """Send an encoded response, and wait until the client has room for more."""
        self._last_active_ms = self._node_state.clock.monotonic_ms()
        if answer is None:
            return
        self._check_open()
        pieces = (answer,) if isinstance(answer, bytes) else answer
        if (size_bytes := sum(map(len, pieces))) <= SMALL_FRAME_BYTES:
            await self._stream.send(*pieces)
            return
        response_budget = self._node_state.response_budget
        user = self._user
        response_budget.overdraw(size_bytes, user)
        self._budget_held_since_ms[response_budget] = self._last_active_ms
        try:
            await self._stream.send(*pieces)
        finally:
            del self._budget_held_since_ms[response_budget]
            response_budget.give_back(size_bytes, user)

    def on_request_ended(self, request: _OpenRequest) -> None:
        """Record the end of a Produce request in the call metrics."""
        admitted_request, _ = request
        if admitted_request.counted_call is not None:
            admitted_request.counted_call.end()

    def _check_open(self) -> None:
        if self._close_reason is not None:
            raise CloseConnection


class _CompletedResponse(DeferredResponse):
    """A finished Produce response that must wait until the responses to earlier requests are sent."""

    def __init__(self, response: Message | None) -> None:
        super().__init__()
        self._response = response
        self.is_complete = True

    def response(self) -> Message | None:
        return self._response


def _is_heartbeat_or_lease_api(api: AnyApi) -> bool:
    return f"/{SERVICE}/{api.name}" in KEEP_ALIVE_METHODS


def _encode_response(
    admitted_request: _AdmittedRequest, frame: KafkaRequestFrame, response: Message | None
) -> bytes | Pieces | None:
    if admitted_request.throttle is not None:
        _apply_quota(
            admitted_request.throttle,
            admitted_request.rule.quota_kind,
            response,
            admitted_request.pause_ms,
        )
    return None if response is None else frame.encode_response(response)


def _apply_quota(
    throttle: KafkaThrottle, quota_kind: QuotaKind, response: Any, min_pause_ms: int
) -> None:
    """Set a response's `throttle_time_ms`, after charging any fetched bytes to the user's quota."""
    if quota_kind is QuotaKind.FETCH:
        partitions = (partition for topic in response.responses for partition in topic.partitions)
        if size_bytes := sum(len(partition.records or b"") for partition in partitions):
            throttle.charge(quota_kind, size_bytes)
    pause_ms = max(throttle.start_throttle_time(quota_kind), min_pause_ms)
    if hasattr(response, "throttle_time_ms"):
        response.throttle_time_ms = pause_ms
