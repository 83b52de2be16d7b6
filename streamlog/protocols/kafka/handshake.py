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

from replication.ports import Clock, IncomingCall
from streamlog.access.authenticator import AuthenticatedUser
from streamlog.access.login import LoginService, ScramChallenge
from streamlog.access.ports import JwtClaims
from streamlog.access.session import LoginSession
from streamlog.model.access import scram
from streamlog.model.access.entries import API_KEY_PREFIX
from streamlog.model.cluster_version import VERSION_WITH_TRANSACTIONS
from streamlog.model.errors import UNAUTHENTICATED, Reason, StreamlogError
from streamlog.protocols.kafka.api import AnyApi, KafkaApi, KafkaRequest
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.frames import BareSaslTokenFrame, KafkaRequestFrame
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
_SASL_MESSAGE_PATTERNS: Final = {
    PLAIN: re.compile(r"(?:(?P<as>[^\0]+)\0(?=(?P=as)\0)|\0)(?P<user>[^\0]+)\0(?P<secret>[^\0]+)"),
    OAUTHBEARER: re.compile(
        r"[ny],[^,]*,\x01(?:[^\x01]+\x01)*?auth=(?i:bearer) +(?P<secret>[!-~]+)\x01(?s:.*)"
    ),
}


class KafkaHandshake:
    """Handles one connection's ApiVersions and SASL requests, and tracks the progress of its login."""

    def __init__(
        self,
        apis: Iterable[AnyApi],
        session: LoginSession,
        logins: LoginService,
        clock: Clock,
        count_refusal: Callable[[str, str], None],
        *,
        takes_passwords: bool,
        cluster_version: Callable[[], int],
    ) -> None:
        self._cluster_version = cluster_version
        self._count_refusal = count_refusal
        self._session = session
        self._login_service = logins
        self._clock = clock
        self._offered_mechanisms = [
            *scram.MECHANISMS,
            OAUTHBEARER,
            *([PLAIN] if takes_passwords else []),
        ]
        self._scram_challenge: ScramChallenge | None = None
        handshake_apis: list[AnyApi] = [
            KafkaApi(ApiVersionsRequest, self._handle_api_versions),
            KafkaApi(SaslHandshakeRequest, self._handle_sasl_handshake),
            KafkaApi(SaslAuthenticateRequest, self._handle_sasl_authenticate),
        ]
        self.apis = {api.request_type.KEY: api for api in (*apis, *handshake_apis)}
        self.client_software = ""
        self.mechanism = ""
        """The SASL mechanism of the login in progress, or an empty string."""
        self.close_reason = ""
        """If set, the reason to close the connection after the current response."""
        self._sasl_v0_client_id: str | None = None
        """The client id from a SaslHandshake of version 0 while that login is in progress, or else None.

        The SASL tokens that follow such a handshake have no request header, and so carry no client id.
        """

    def api_key_of(self, first_bytes: int) -> int:
        """Return the API key of the next frame, given the frame's first two bytes."""
        return first_bytes if self._sasl_v0_client_id is None else SaslAuthenticateRequest.KEY

    def decode_frame(self, api: AnyApi, data: bytes) -> KafkaRequestFrame:
        """Decode the next frame. Raises Malformed."""
        if self._sasl_v0_client_id is None:
            return KafkaRequestFrame.decode(api.request_type, data)
        return BareSaslTokenFrame(0, 0, self._sasl_v0_client_id, SaslAuthenticateRequest(data), 0)

    async def _handle_api_versions(
        self, request: KafkaRequest[ApiVersionsRequest]
    ) -> ApiVersionsResponse:
        self.client_software = request.body.client_software_name
        response = ApiVersionsResponse(
            api_keys=[_to_api_version(self.apis[key]) for key in sorted(self.apis)]
        )
        if (cluster_version := self._cluster_version()) >= VERSION_WITH_TRANSACTIONS:
            # With this feature, clients use the flow of KIP-890 for their transactions.
            feature_name = "transaction.version"
            feature_level = 2
            response.supported_features = [SupportedFeatureKey(feature_name, 1, feature_level)]
            response.finalized_features = [
                FinalizedFeatureKey(feature_name, feature_level, feature_level)
            ]
            response.finalized_features_epoch = cluster_version
        if request.version not in ApiVersionsRequest.VERSIONS:
            response.error_code = ErrorCode.UNSUPPORTED_VERSION
        return response

    async def _handle_sasl_handshake(
        self, request: KafkaRequest[SaslHandshakeRequest]
    ) -> SaslHandshakeResponse:
        error_code = ErrorCode.NONE
        requested_mechanism = request.body.mechanism
        if self.mechanism:
            error_code = ErrorCode.ILLEGAL_SASL_STATE
            self.close_reason = "a login is under way already"
        elif requested_mechanism not in self._offered_mechanisms:
            error_code = ErrorCode.UNSUPPORTED_SASL_MECHANISM
            self.close_reason = f"the mechanism {requested_mechanism[:20]!r} is none of {', '.join(self._offered_mechanisms)}"
            self.close_reason += (
                ": it needs TLS, or loopback.passwords" if requested_mechanism == PLAIN else ""
            )
        self.mechanism = requested_mechanism
        self._sasl_v0_client_id = request.call.client_id if request.version == 0 else None
        return SaslHandshakeResponse(error_code, self._offered_mechanisms)

    async def _handle_sasl_authenticate(
        self, request: KafkaRequest[SaslAuthenticateRequest]
    ) -> SaslAuthenticateResponse:
        call = request.call
        message = request.body.auth_bytes
        if not self.mechanism:
            self.close_reason = "SaslHandshake must come before SaslAuthenticate"
            return SaslAuthenticateResponse(ErrorCode.ILLEGAL_SASL_STATE, self.close_reason)
        try:
            if self.mechanism in scram.MECHANISMS and self._scram_challenge is None:
                self._scram_challenge = self._login_service.start_scram(
                    call, self.mechanism, message
                )
                return SaslAuthenticateResponse(auth_bytes=self._scram_challenge.message)
            async with self._login_service.wait_for_slot(call):
                identity, final_message = await self._verify_credentials(call, message)
            self._session.record_login(call, identity)
        except StreamlogError as error:
            if error.reason.info.code != UNAUTHENTICATED:
                raise
            self._count_refusal("Kafka/SaslAuthenticate", error.reason.name)
            self.close_reason = error.message
            return SaslAuthenticateResponse(ErrorCode.SASL_AUTHENTICATION_FAILED, self.close_reason)
        self.mechanism = ""
        self._scram_challenge = None
        self._sasl_v0_client_id = None
        response = SaslAuthenticateResponse(auth_bytes=final_message)
        if isinstance(claims := identity.credential, JwtClaims):
            remaining_ms = claims.expires_at_ms - self._clock.wall_ms()
            response.session_lifetime_ms = min(max(1, remaining_ms), 2**31 - 1)
        return response

    async def _verify_credentials(
        self, call: IncomingCall, message: bytes
    ) -> tuple[AuthenticatedUser, bytes]:
        """Check the client's credentials. Return its identity and the node's final SASL message."""
        if self._scram_challenge is not None:
            return await self._login_service.finish_scram(call, self._scram_challenge, message)
        match = _SASL_MESSAGE_PATTERNS[self.mechanism].fullmatch(message.decode(errors="replace"))
        if match is None:
            error_message = (
                f"the message is not one of {self.mechanism}, or asks to act as another user"
            )
            raise StreamlogError(Reason.AUTHENTICATION_FAILED, error_message)
        if self.mechanism == PLAIN and not match["secret"].startswith(API_KEY_PREFIX):
            return await self._login_service.log_in_by_password(
                call, match["user"], match["secret"]
            ), b""
        return await self._login_service.log_in_by_token(call, match["secret"]), b""


def _to_api_version(api: AnyApi) -> ApiVersion:
    versions = api.request_type.VERSIONS
    return ApiVersion(api.request_type.KEY, versions[0], versions[-1])
