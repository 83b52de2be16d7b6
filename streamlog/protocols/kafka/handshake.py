"""Serves ApiVersions and SASL, with which a connection begins. A login may be repeated (KIP-368).

| mechanism | what the client sends | it is checked against |
|---|---|---|
| SCRAM-SHA-256, SCRAM-SHA-512 | two messages of RFC 5802 | the user's stored credential |
| PLAIN, with TLS or loopback.passwords | user and password (RFC 4616) | the same; or the password is an API key |
| OAUTHBEARER | a JWT or an API key (RFC 7628) | as the token of a native call |

Clients give up after a refused login. So a temporary failure, such as an unreachable identity
provider, closes the connection without a response.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from typing import Final

from replication.ports import Call, Clock
from streamlog.access.authenticator import Identity
from streamlog.access.login import Challenge, Logins
from streamlog.access.ports import Claims
from streamlog.access.session import Session
from streamlog.model.access import scram
from streamlog.model.access.entries import API_KEY
from streamlog.model.cluster_version import TRANSACTIONS
from streamlog.model.errors import UNAUTHENTICATED, Reason, StreamlogError
from streamlog.protocols.kafka.api import AnyApi, Api, Request
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.frames import BareToken, Frame
from streamlog.protocols.kafka.messages.api_versions import (
    ApiVersion,
    ApiVersionsRequest,
    ApiVersionsResponse,
    FinalizedFeatureKey,
    SupportedFeatureKey,
)
from streamlog.protocols.kafka.messages.sasl_authenticate import (
    SaslAuthenticateRequest,
    SaslAuthenticateResponse,
)
from streamlog.protocols.kafka.messages.sasl_handshake import (
    SaslHandshakeRequest,
    SaslHandshakeResponse,
)

PLAIN: Final = "PLAIN"
OAUTHBEARER: Final = "OAUTHBEARER"
_FORMS: Final = {
    PLAIN: re.compile(r"(?:(?P<as>[^\0]+)\0(?=(?P=as)\0)|\0)(?P<user>[^\0]+)\0(?P<secret>[^\0]+)"),
    OAUTHBEARER: re.compile(
        r"[ny],[^,]*,\x01(?:[^\x01]+\x01)*?auth=(?i:bearer) +(?P<secret>[!-~]+)\x01(?s:.*)"
    ),
}


class Handshake:
    """Tracks the version negotiation and the login of one connection."""

    def __init__(
        self,
        apis: Iterable[AnyApi],
        session: Session,
        logins: Logins,
        clock: Clock,
        refused: Callable[[str, str], None],
        *,
        takes_passwords: bool,
        cluster_version: Callable[[], int],
    ) -> None:
        self._cluster_version = cluster_version
        self._refused = refused
        self._session, self._logins, self._clock = session, logins, clock
        self._offered = [*scram.MECHANISMS, OAUTHBEARER, *([PLAIN] if takes_passwords else [])]
        self._challenge: Challenge | None = None
        own: list[AnyApi] = [
            Api(ApiVersionsRequest, self._api_versions),
            Api(SaslHandshakeRequest, self._choose),
            Api(SaslAuthenticateRequest, self._authenticate),
        ]
        self.apis = {api.request.KEY: api for api in (*apis, *own)}
        self.software = ""
        self.mechanism = ""
        """The SASL mechanism of the login in progress, or an empty string."""
        self.refusal = ""
        """If set, the reason to close the connection after the current response."""
        self._bare_client_id: str | None = None
        """The client id of SaslHandshake version 0, during its login. The bare tokens carry no id."""

    def key_of(self, first_bytes: int) -> int:
        """Return the API key of the next frame, given the frame's first two bytes."""
        return first_bytes if self._bare_client_id is None else SaslAuthenticateRequest.KEY

    def decoded(self, api: AnyApi, data: bytes) -> Frame:
        """Decode the next frame. Raises Malformed."""
        if self._bare_client_id is None:
            return Frame.decoded(api.request, data)
        return BareToken(0, 0, self._bare_client_id, SaslAuthenticateRequest(data), 0)

    async def _api_versions(self, request: Request[ApiVersionsRequest]) -> ApiVersionsResponse:
        self.software = request.body.client_software_name
        response = ApiVersionsResponse(
            api_keys=[_shown(self.apis[key]) for key in sorted(self.apis)]
        )
        if (version := self._cluster_version()) >= TRANSACTIONS:
            # With this feature, clients use the flow of KIP-890 for their transactions.
            name, level = "transaction.version", 2
            response.supported_features = [SupportedFeatureKey(name, 1, level)]
            response.finalized_features = [FinalizedFeatureKey(name, level, level)]
            response.finalized_features_epoch = version
        if request.version not in ApiVersionsRequest.VERSIONS:
            response.error_code = ErrorCode.UNSUPPORTED_VERSION
        return response

    async def _choose(self, request: Request[SaslHandshakeRequest]) -> SaslHandshakeResponse:
        code, wanted = ErrorCode.NONE, request.body.mechanism
        if self.mechanism:
            code, self.refusal = ErrorCode.ILLEGAL_SASL_STATE, "a login is under way already"
        elif wanted not in self._offered:
            code = ErrorCode.UNSUPPORTED_SASL_MECHANISM
            self.refusal = f"the mechanism {wanted[:20]!r} is none of {', '.join(self._offered)}"
            self.refusal += ": it needs TLS, or loopback.passwords" if wanted == PLAIN else ""
        self.mechanism = wanted
        self._bare_client_id = request.call.client_id if request.version == 0 else None
        return SaslHandshakeResponse(code, self._offered)

    async def _authenticate(
        self, request: Request[SaslAuthenticateRequest]
    ) -> SaslAuthenticateResponse:
        call, message = request.call, request.body.auth_bytes
        if not self.mechanism:
            self.refusal = "SaslHandshake must come before SaslAuthenticate"
            return SaslAuthenticateResponse(ErrorCode.ILLEGAL_SASL_STATE, self.refusal)
        try:
            if self.mechanism in scram.MECHANISMS and self._challenge is None:
                self._challenge = self._logins.challenge(call, self.mechanism, message)
                return SaslAuthenticateResponse(auth_bytes=self._challenge.message)
            async with self._logins.queued(call):
                identity, final = await self._proved(call, message)
            self._session.logged_in(call, identity)
        except StreamlogError as error:
            if error.reason.info.code != UNAUTHENTICATED:
                raise
            self._refused("Kafka/SaslAuthenticate", error.reason.name)
            self.refusal = error.message
            return SaslAuthenticateResponse(ErrorCode.SASL_AUTHENTICATION_FAILED, self.refusal)
        self.mechanism, self._challenge, self._bare_client_id = "", None, None
        response = SaslAuthenticateResponse(auth_bytes=final)
        if isinstance(claims := identity.proof, Claims):
            left_ms = claims.expires_at_ms - self._clock.wall_ms()
            response.session_lifetime_ms = min(max(1, left_ms), 2**31 - 1)
        return response

    async def _proved(self, call: Call, message: bytes) -> tuple[Identity, bytes]:
        """Check the client's credentials. Return its identity and the node's final SASL message."""
        if self._challenge is not None:
            return await self._logins.by_proof(call, self._challenge, message)
        parts = _FORMS[self.mechanism].fullmatch(message.decode(errors="replace"))
        if parts is None:
            why = f"the message is not one of {self.mechanism}, or asks to act as another user"
            raise StreamlogError(Reason.AUTHENTICATION_FAILED, why)
        if self.mechanism == PLAIN and not parts["secret"].startswith(API_KEY):
            return await self._logins.by_password(call, parts["user"], parts["secret"]), b""
        return await self._logins.by_token(call, parts["secret"]), b""


def _shown(api: AnyApi) -> ApiVersion:
    versions = api.request.VERSIONS
    return ApiVersion(api.request.KEY, versions[0], versions[-1])
