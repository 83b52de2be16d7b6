"""The ASGI application, which authenticates each HTTP request, runs its action, and responds."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final
from uuid import uuid4

from starlette.requests import ClientDisconnect, Request
from starlette.responses import PlainTextResponse, Response
from starlette.types import Receive, Scope, Send

from streamlog.client import ClientError
from streamlog.client.tasks import Tasks
from streamlog.gateways.log import GatewayLog
from streamlog.gateways.sqs import (
    move_tasks,
    permissions,
    protocols,
    publishing,
    queues,
    receiving,
    sending,
    signatures,
    subscriptions,
    topics,
)
from streamlog.gateways.sqs.call import Action, AwsCall
from streamlog.gateways.sqs.errors import AwsError, as_aws_error
from streamlog.gateways.sqs.fan_out import SAVE_TIMEOUT_S, SnsFanOut
from streamlog.gateways.sqs.keys import GatewayKeys
from streamlog.gateways.sqs.moves import LocalMoveTasks
from streamlog.gateways.sqs.parameters import AwsParameters
from streamlog.gateways.sqs.protocols import ActionResult
from streamlog.gateways.sqs.resources import ACCOUNT, SNS, SQS
from streamlog.gateways.sqs.signatures import AwsSignature, SignedRequest
from streamlog.gateways.sqs.store import ResourceStore
from streamlog.model.shares import ANONYMOUS, SharedLimit

BODY_BYTES_MAX: Final = 4 << 20
"""The largest request body. A message of 1 MiB grows up to threefold in a form or in JSON."""
BUFFERED_BYTES_MAX: Final = 256 << 20
"""The limit for the bodies of all requests in progress, which users share."""
SMALL_BODY_BYTES: Final = 16 << 10
"""The part of each body that is exempt from the memory limit if the gateway has a keys file.

The limit on connections bounds the total of these parts.
"""
CONNECTIONS_MAX: Final = 4_096
INLINE_FORM_BYTES_MAX: Final = 64 << 10
"""The size above which a form is decoded in a thread instead of on the event loop."""
_LOGIN_ERROR_NAMES: Final = (
    "IncompleteSignature",
    "InvalidClientTokenId",
    "MissingAuthenticationToken",
    "RequestExpired",
    "SignatureDoesNotMatch",
)
_ANONYMOUS_SIGNATURE: Final = AwsSignature("", "", "us-east-1", "", "", "")


async def _get_caller_identity(call: AwsCall) -> ActionResult:
    """Return the caller's account, which tools request before they construct ARNs."""
    arn = f"arn:aws:iam::{ACCOUNT}:user/{call.key_id}"
    return {"Account": ACCOUNT, "UserId": call.key_id, "Arn": arn}


ACTIONS: Final[Mapping[str, Mapping[str, Action]]] = {
    SQS: {
        **queues.ACTIONS,
        **sending.ACTIONS,
        **receiving.ACTIONS,
        **move_tasks.ACTIONS,
        **permissions.ACTIONS,
    },
    SNS: {**topics.ACTIONS, **subscriptions.ACTIONS, **publishing.ACTIONS, **permissions.ACTIONS},
    "sts": {"GetCallerIdentity": _get_caller_identity},
}


class _HttpRequestState:
    """One HTTP request, and the state that is collected while it is handled."""

    def __init__(self, request: Request) -> None:
        self.request = request
        self.body = bytearray()
        self.signature = signatures.parse_authorization(request.headers.get("authorization", ""))
        self.account, self.charged_bytes = ANONYMOUS, 0
        """Who the request body's memory is charged to, and how many bytes are charged.

        The account is a user or, until the signature is verified, the claimed user with its IP address.
        """
        self.address = request.client.host if request.client else ""
        self.target = request.headers.get("x-amz-target", "")
        signed_service = self.signature.service if self.signature else ""
        self.service = signed_service if signed_service in ACTIONS and not self.target else SQS
        self.action = self.target.removeprefix("AmazonSQS.")

    def response(self, result: ActionResult | AwsError) -> Response:
        if self.target:
            return Response(*protocols.encode_json_response(result, str(uuid4())))
        return Response(
            *protocols.encode_xml_response(result, str(uuid4()), self.service, self.action)
        )


class SqsApplication:
    """The ASGI application that serves the APIs of SQS and SNS.

    It reloads the file of API keys in the background until `aclose` is called.
    """

    def __init__(self, keys: GatewayKeys, connections_max: int = CONNECTIONS_MAX) -> None:
        report_exception = asyncio.get_running_loop().call_exception_handler
        self._keys = keys
        self._tasks = Tasks(
            lambda error: report_exception({"message": "a task failed", "exception": error})
        )
        self._log = GatewayLog()
        self._move_tasks = LocalMoveTasks()
        self._fan_out = SnsFanOut(keys, self._tasks, self._log)
        for coroutine in (
            keys.reload_forever(),
            self._log.flush_forever(),
            self._fan_out.sweep_forever(),
        ):
            self._tasks.start(coroutine)
        self._body_memory_limit = SharedLimit(BUFFERED_BYTES_MAX)
        # A request in progress, such as a long poll, keeps its connection. Even with the reserve,
        # some connections must be left over, so that a new caller can be identified.
        self._concurrent_request_limit = SharedLimit(
            connections_max * 3 // 4 if keys.verifies_signatures else connections_max
        )
        self.stopping = asyncio.Event()
        """Set when the gateway stops, so that long polls are answered at once."""

    async def aclose(self) -> None:
        """Stop the background tasks, and save the delivery positions of the SNS subscriptions."""
        await self._tasks.close()
        with suppress(TimeoutError):
            async with asyncio.timeout(SAVE_TIMEOUT_S):
                await self._fan_out.save_all_positions()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        http_exchange = _HttpRequestState(Request(scope, receive))
        try:
            if scope["path"] == "/health":
                response: Response = PlainTextResponse("ok\n")
            else:
                response = http_exchange.response(await self._handle_request(http_exchange))
        except (AwsError, ClientError) as error:
            if (aws_error := as_aws_error(error)).name in _LOGIN_ERROR_NAMES:
                self._log_refused_login(http_exchange, aws_error)
            response = http_exchange.response(aws_error)
        except ClientDisconnect:
            return
        except Exception:
            internal_error = AwsError(
                "InternalFailure", "The gateway failed. See its log for details."
            )
            await http_exchange.response(internal_error)(scope, receive, send)
            raise
        finally:
            self._body_memory_limit.release(http_exchange.account, http_exchange.charged_bytes)
        await response(scope, receive, send)

    async def _handle_request(self, http_exchange: _HttpRequestState) -> ActionResult:
        signature = await self._authenticate(http_exchange)
        store = self._keys.store_for(signature.key_id)
        user = await store.identify_user() if self._keys.verifies_signatures else ANONYMOUS
        self._charge_body_memory(http_exchange, user)
        if not self._concurrent_request_limit.may_take(user):
            error_message = f"The gateway has too many requests in progress{self._concurrent_request_limit.describe_user_share(user)}."
            raise AwsError("RequestThrottled", error_message)
        with self._concurrent_request_limit.holding(user):
            return await self._run_action(http_exchange, signature, store)

    async def _run_action(
        self, http_exchange: _HttpRequestState, signature: AwsSignature, store: ResourceStore
    ) -> ActionResult:
        request = http_exchange.request
        if http_exchange.target:
            raw_parameters = protocols.decode_json(bytes(http_exchange.body))
        else:
            raw_parameters = await _decode_form(
                store, request.scope["query_string"] + b"&" + http_exchange.body
            )
            http_exchange.action = AwsParameters(raw_parameters).text("Action")
            http_exchange.service = protocols.SERVICE_BY_API_VERSION.get(
                AwsParameters(raw_parameters).text("Version"), http_exchange.service
            )
        service = http_exchange.service
        action = http_exchange.action
        if not action:
            raise AwsError(
                "MissingAction", "This is streamlog's gateway for SQS and SNS; name an Action."
            )
        if action not in ACTIONS[service]:
            raise AwsError(
                "InvalidAction", f"The action {action:.100} is not valid for this endpoint."
            )
        call = AwsCall(
            service,
            action,
            AwsParameters(raw_parameters),
            store,
            key_id=signature.key_id[:128] or ACCOUNT,
            region=signature.region,
            origin=_request_origin(request),
            path=request.scope["path"],
            tasks=self._tasks,
            fan_out=self._fan_out,
            move_tasks=self._move_tasks,
            interruption_waiters=(request.receive, self.stopping.wait),
        )
        return await ACTIONS[service][action](call)

    def _log_refused_login(self, http_exchange: _HttpRequestState, error: AwsError) -> None:
        """Log a refused login with the caller's address.

        The cluster's audit log either lacks the attempt, or has only the gateway's address.
        """
        key_id = http_exchange.signature.key_id if http_exchange.signature else ""
        self._log.warn(
            "login_refused",
            http_exchange.address,
            address=http_exchange.address,
            forwarded_for=http_exchange.request.headers.get("x-forwarded-for", ""),
            # A caller who has swapped the id and the secret must not have the secret logged.
            key_id=key_id if re.fullmatch("[0-9a-f]{16}|", key_id) else "(not a key id)",
            reason=error.name,
        )

    async def _authenticate(self, http_exchange: _HttpRequestState) -> AwsSignature:
        """Read a request's body, and verify its AWS signature. Raises AwsError.

        A request with no signature or an unknown key is refused before its body is read.
        """
        request = http_exchange.request
        signature = http_exchange.signature
        if not self._keys.verifies_signatures:
            # Otherwise any web page could call a gateway on its visitor's machine.
            if request.method != "POST" or "origin" in request.headers:
                error_message = "Without signatures, the gateway accepts only POST, and no requests from browsers."
                raise AwsError("AccessDenied", error_message)
            await self._read_body(http_exchange, ANONYMOUS)
            return signature or _ANONYMOUS_SIGNATURE
        if signature is None:
            error_name = (
                "IncompleteSignature"
                if "authorization" in request.headers
                else "MissingAuthenticationToken"
            )
            raise AwsError(
                error_name,
                "Sign the request with Signature Version 4, in the header Authorization.",
            )
        secret = self._keys.secret_of(signature.key_id)
        asgi_scope = request.scope
        # Anyone can name a key. Until the signature is checked, that must not use its user's share.
        claimed_user = self._keys.store_for(signature.key_id).user or signature.key_id
        await self._read_body(http_exchange, f"{claimed_user} at {http_exchange.address}")
        request_parts = (
            asgi_scope["raw_path"],
            asgi_scope["query_string"],
            asgi_scope["headers"],
            bytes(http_exchange.body),
        )
        signatures.verify(
            signature, SignedRequest(request.method, *request_parts), secret, time.time()
        )
        return signature

    async def _read_body(self, http_exchange: _HttpRequestState, account: str) -> None:
        async for chunk in http_exchange.request.stream():
            if len(http_exchange.body) + len(chunk) > BODY_BYTES_MAX:
                raise AwsError(
                    "RequestEntityTooLarge", f"A request may have at most {BODY_BYTES_MAX} bytes."
                )
            http_exchange.body += chunk
            self._charge_body_memory(http_exchange, account)

    def _charge_body_memory(self, http_exchange: _HttpRequestState, account: str) -> None:
        """Charge the request body's current size to an account's share of the gateway's memory.

        This replaces the earlier charge for the request. Raises AwsError if the share is exceeded.
        """
        self._body_memory_limit.release(http_exchange.account, http_exchange.charged_bytes)
        http_exchange.account = account
        http_exchange.charged_bytes = 0
        bytes_to_charge = len(http_exchange.body) - (
            SMALL_BODY_BYTES if self._keys.verifies_signatures else 0
        )
        if bytes_to_charge > 0:
            if not self._body_memory_limit.may_take(account, bytes_to_charge):
                raise AwsError(
                    "ServiceUnavailable", "The gateway holds too many requests; try again."
                )
            self._body_memory_limit.take(account, bytes_to_charge)
            http_exchange.charged_bytes = bytes_to_charge


async def _decode_form(store: ResourceStore, form: bytes) -> dict[str, Any]:
    if len(form) > INLINE_FORM_BYTES_MAX:
        return await store.run_in_thread(partial(protocols.decode_form, form))
    return protocols.decode_form(form)


def _request_origin(request: Request) -> str:
    """Return the scheme and host by which the caller addressed the gateway, for building queue URLs.

    Forged headers do no harm, because the result is sent only to that caller.
    """
    scheme = (
        "https" if request.headers.get("x-forwarded-proto") == "https" else request.scope["scheme"]
    )
    return f"{scheme}://{request.headers.get('host', 'localhost')}"
