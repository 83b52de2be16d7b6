"""Wraps a service so that its calls are authenticated, throttled, authorized and audited.

The setting `authentication` decides what each kind of caller may do:

| `authentication` | another node | caller with credentials | caller without credentials |
|---|---|---|---|
| off | everything | everything | everything |
| optional | everything | what its ACLs allow | everything |
| required | everything | what its ACLs allow | only methods that need no login |

Invariant: once the view shows a revocation, the affected streams pass no further message.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from dataclasses import replace
from functools import cache, partial
from typing import Final

from google.protobuf import descriptor_pool, message_factory
from google.protobuf.message import Message

from replication.errors import invariant
from replication.ports import (
    CallFailed,
    IncomingCall,
    Principal,
    PrincipalKind,
    ServerStream,
    Service,
    StreamHandler,
    UnaryHandler,
)
from streamlog.access.audit import AccessAudit
from streamlog.access.authenticator import Authenticator, has_credentials
from streamlog.access.permit import UserPermit
from streamlog.access.quotas import KEEP_ALIVE_METHODS, Quotas
from streamlog.access.stream_throttle import StreamThrottle
from streamlog.cluster.calls import decode_request, failure_reason_of, to_call_failed
from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import USER_PREFIX
from streamlog.model.access.rules import RULES, AccessRule, AllowedCallers, QuotaKind
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.queue import RECEIVE_WAIT_MS_MAX
from streamlog.v1.queue_service_pb2 import ReceiveRequest, ReceiveResponse

STREAMS_PER_USER_MAX: Final = 9_000
"""The most gRPC streams that one user may have open at a node.

It is below a listener's limit, so an administrator can still connect.
"""
RECEIVE_METHOD: Final = "/streamlog.v1.QueueService/Receive"


class AccessControl:
    """Adds authentication, ACL checks, quotas and auditing to a node's gRPC services.

    It also ends open streams whose user has lost its login or its permissions.
    """

    def __init__(
        self,
        authentication: str,
        view: ClusterView,
        authenticator: Authenticator,
        quotas: Quotas,
        audit: AccessAudit,
    ) -> None:
        self._is_authentication_on = authentication != "off"
        self._is_login_required = authentication == "required"
        self._view = view
        self._authenticator = authenticator
        self._quotas = quotas
        self._audit = audit
        self._streams: dict[_UserStream, None] = {}
        self._stream_count_by_user: Counter[str] = Counter()
        view.on_policy_changed(partial(self.end_revoked_streams, rights=True))

    def wrap_service(self, service: Service) -> Service:
        """Return a copy of the service whose methods enforce their access rules.

        A method without a rule in RULES is a programming error, and raises.
        """
        access_rules_by_method = RULES.get(service.name, {})
        unary_handlers = dict(service.unary)
        stream_handlers = dict(service.streams)
        for method_name in (*unary_handlers, *stream_handlers):
            invariant(
                method_name in access_rules_by_method,
                "a method has no rule",
                service=service.name,
                method=method_name,
            )
        for method_name, handler in service.unary.items():
            if access_rules_by_method[method_name].quota_kind is QuotaKind.CHANGE:
                unary_handlers[method_name] = partial(self._call_and_audit, handler)
        if self._is_authentication_on:
            unary_handlers = {
                name: partial(self._serve_unary, access_rules_by_method[name], unary_handlers[name])
                for name in unary_handlers
            }
            stream_handlers = {
                name: partial(
                    self._serve_stream, access_rules_by_method[name], stream_handlers[name]
                )
                for name in stream_handlers
            }
        admit = partial(self._identify_caller, service.name) if self._is_login_required else None
        return replace(service, unary=unary_handlers, streams=stream_handlers, admit=admit)

    def end_revoked_streams(self, *, rights: bool = False) -> None:
        """End the streams whose login is no longer valid. With `rights`, also recheck the ACLs."""
        for stream in self._streams:
            if stream.refusal is None:
                try:
                    self._authenticator.verify(stream.call, stream.permit.identity)
                    if rights:
                        stream.permit.recheck_permissions()
                except StreamlogError as error:
                    stream.end(to_call_failed(error))

    def _is_exempt_from_checks(self, rule: AccessRule, call: IncomingCall) -> bool:
        if rule.callers is AllowedCallers.ANYBODY or call.principal.kind is PrincipalKind.NODE:
            return True
        return not self._is_login_required and not has_credentials(call)

    async def _identify_caller(self, service: str, call: IncomingCall) -> str:
        if self._is_exempt_from_checks(RULES[service][call.method.rpartition("/")[2]], call):
            return str(call.principal) if call.principal.kind is PrincipalKind.NODE else ""
        try:
            return (await self._authenticator.identify(call)).user
        except StreamlogError as error:
            raise to_call_failed(error) from None

    async def _authenticate(
        self, rule: AccessRule, call: IncomingCall
    ) -> tuple[IncomingCall, UserPermit]:
        """Authenticate a call, and return a copy of it with the user filled in, and the user's permit.

        The permit checks that user's ACLs. Raises StreamlogError.
        """
        if isinstance(call.permit, UserPermit):  # It is part of a call of a `LoginSession`.
            identity = call.permit.identity
            self._authenticator.verify(call, identity)
        else:
            identity = await self._authenticator.identify(call)
        user = identity.user
        if rule.callers is AllowedCallers.NODES:
            reason = "only a node's certificate may call this, on the port for nodes"
            self._audit.record_refusal("access_denied", call, USER_PREFIX + user, reason)
            raise StreamlogError(Reason.PERMISSION_DENIED, f"{reason}: give --node-certs-dir")
        permit = UserPermit(call, identity, rule, self._view, self._audit, self._quotas)
        principal = Principal(PrincipalKind.USER, user)
        return replace(call, principal=principal, authorization="", permit=permit), permit

    async def _wait_for_quota(
        self, rule: AccessRule, call: IncomingCall, user: str, size_bytes: int
    ) -> None:
        """Wait briefly until the user's quotas allow the call, and charge it. Raises QUOTA_EXCEEDED.

        Pass the call as it arrived, and not the copy that `_authenticate` returns.
        """
        quotas = self._quotas
        if call.method in KEEP_ALIVE_METHODS:
            return
        if not isinstance(call.permit, UserPermit):  # A `LoginSession` has counted its own call.
            await quotas.take_or_refuse(user, QuotaKind.CALL, 1)
        elif call.permit.method in KEEP_ALIVE_METHODS:
            if (
                rule.quota_kind is QuotaKind.CHANGE
            ):  # A share group's first heartbeat creates its queue.
                quotas.charge(user, QuotaKind.CHANGE, 1)
            return
        if rule.quota_kind is not QuotaKind.CALL:
            amounts_by_quota_kind = {
                QuotaKind.CHANGE: 1,
                QuotaKind.PRODUCE: size_bytes,
                QuotaKind.FETCH: 0,
            }
            await quotas.take_or_refuse(
                user, rule.quota_kind, amounts_by_quota_kind[rule.quota_kind]
            )

    async def _wait_for_quota_in_long_poll(
        self, permit: UserPermit, receive_request: ReceiveRequest
    ) -> bool:
        """Wait until the user's quotas allow a long-polling Receive, and reduce its `wait_ms` to match.

        Return False if the poll's whole time passed before the quotas allowed it.
        """
        now_s = asyncio.get_running_loop().time
        poll_deadline_s = now_s() + receive_request.wait_ms / 1_000
        try:
            async with asyncio.timeout_at(poll_deadline_s):
                await permit.take_turn()
        except TimeoutError:
            return False
        receive_request.wait_ms = max(1, round(1_000 * (poll_deadline_s - now_s())))
        return True

    async def _serve_unary(
        self, rule: AccessRule, handler: UnaryHandler, call: IncomingCall, request: bytes
    ) -> bytes:
        if self._is_exempt_from_checks(rule, call):
            return await handler(call, request)
        try:
            original_call, (call, permit) = call, await self._authenticate(rule, call)
            is_within_quota = True
            user = permit.identity.user
            if self._quotas.has_quota(user):
                if (long_poll_request := _parse_if_long_poll(call, request)) is not None:
                    is_within_quota = await self._wait_for_quota_in_long_poll(
                        permit, long_poll_request
                    )
                    request = long_poll_request.SerializeToString()
                else:
                    await self._wait_for_quota(rule, original_call, user, len(request))
                self._authenticator.verify(original_call, permit.identity)  # It may have expired.
            if rule.permissions:
                permit.check_request(_parse_request(call, request))
            if not is_within_quota:
                return ReceiveResponse().SerializeToString()
            response = await handler(call, request)
            if (
                rule.quota_kind is QuotaKind.FETCH
            ):  # A long poll may outlast a login or a permission.
                self._authenticator.verify(call, permit.identity)
                permit.recheck_permissions()
                self._quotas.charge(user, QuotaKind.FETCH, len(response))
            return response
        except StreamlogError as error:
            raise to_call_failed(error) from None

    async def _serve_stream(
        self, rule: AccessRule, handler: StreamHandler, stream: ServerStream
    ) -> None:
        if self._is_exempt_from_checks(rule, stream.call):
            await handler(stream)
            return
        try:
            call, permit = await self._authenticate(rule, stream.call)
            if (
                rule.quota_kind is not QuotaKind.CALL
            ):  # Its first message waits, so nobody has to reconnect.
                self._quotas.charge(permit.identity.user, QuotaKind.CALL, 1)
            elif self._quotas.has_quota(permit.identity.user):
                await self._wait_for_quota(rule, stream.call, permit.identity.user, 0)
                self._authenticator.verify(stream.call, permit.identity)  # It may have expired.
        except StreamlogError as error:
            raise to_call_failed(error) from None
        user = permit.identity.user
        stream_count_by_user = self._stream_count_by_user
        if stream_count_by_user[user] >= STREAMS_PER_USER_MAX:
            error_message = f"{user} has {stream_count_by_user[user]} streams at this node, and may have no more"
            raise to_call_failed(
                StreamlogError(Reason.OVERLOADED, error_message, retry_after_ms=1_000)
            )
        user_stream = _UserStream(stream, call, rule, permit, self._quotas)
        self._streams[user_stream] = None
        stream_count_by_user[user] += 1
        try:
            await user_stream.run(handler)
        finally:
            del self._streams[user_stream]
            stream_count_by_user[user] -= 1
            if not stream_count_by_user[user]:
                del stream_count_by_user[user]

    async def _call_and_audit(
        self, handler: UnaryHandler, call: IncomingCall, request: bytes
    ) -> bytes:
        outcome = "UNKNOWN"  # A call that is given up may still take effect.
        try:
            response = await handler(call, request)
            outcome = "OK"
            return response
        except CallFailed as failure:
            outcome = failure_reason_of(failure)
            raise
        finally:
            if outcome != Reason.MALFORMED_MESSAGE.name:
                self._audit.record_change(call, _parse_request(call, request), outcome)


class _UserStream:
    """Wraps a logged-in user's gRPC stream, to check permissions and apply quotas to each message.

    It ends the stream if the user's login or permission is revoked.
    """

    def __init__(
        self,
        stream: ServerStream,
        call: IncomingCall,
        rule: AccessRule,
        permit: UserPermit,
        quotas: Quotas,
    ) -> None:
        self.call = call
        self.permit = permit
        self.refusal: CallFailed | None = None
        self._stream = stream
        self._rule = rule
        self._throttle = StreamThrottle(stream, permit.identity.user, rule.quota_kind, quotas)
        self._cancel_scope = asyncio.timeout(None)
        """A timeout that `end` expires, to interrupt the handler wherever it is waiting."""

    async def run(self, handler: StreamHandler) -> None:
        try:
            async with self._cancel_scope:
                await handler(self)
        except Exception:
            if self.refusal is None:
                raise
        self._check_open()

    def end(self, refusal: CallFailed) -> None:
        self.refusal = refusal
        self._cancel_scope.reschedule(asyncio.get_running_loop().time())

    async def receive(self) -> bytes | None:
        if (message := await self._stream.receive()) is None:
            return None
        await self._throttle.admit(message)
        self._check_open()
        if self._rule.permissions:
            try:
                self.permit.check_request(_parse_request(self.call, message))
            except StreamlogError as error:
                self.end(to_call_failed(error))
            except CallFailed as parse_failure:
                self.end(parse_failure)
            self._check_open()
        return message

    async def send(self, message: bytes) -> None:
        await self._throttle.wait_to_send(message)
        self._check_open()
        await self._throttle.send(message)

    def _check_open(self) -> None:
        if self.refusal is not None:
            raise self.refusal


def _parse_if_long_poll(call: IncomingCall, request: bytes) -> ReceiveRequest | None:
    """Parse the request if it is a QueueService.Receive with a valid, nonzero wait. Else return None."""
    if call.method != RECEIVE_METHOD:
        return None
    receive_request = decode_request(ReceiveRequest, request)
    return receive_request if 0 < receive_request.wait_ms <= RECEIVE_WAIT_MS_MAX else None


def _parse_request(call: IncomingCall, request: bytes) -> Message:
    return decode_request(request_class(call.method), request)


@cache
def request_class(method: str) -> type[Message]:
    """Return the protobuf request class of a gRPC method, given as "/package.Service/Method"."""
    method_descriptor = descriptor_pool.Default().FindMethodByName(method[1:].replace("/", "."))
    return message_factory.GetMessageClass(method_descriptor.input_type)
