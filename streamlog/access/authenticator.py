"""Identifies a caller by its session token, API key, signature, JWT or client certificate.

A session token has the form "sls_MECHANISM:USER:EXPIRY:MAC". The MAC covers the user's stored key,
so a change of password invalidates the token. The MAC's key exists only in this process, so a disk
or a backup is not enough to forge a token (docs/adr/0029-logins-and-acls.md). Only JWTs are
expensive enough to verify that they are cached.

Invariant: `verify` uses the current metadata, and its result is never cached.
"""

from __future__ import annotations

import hashlib
import hmac
from dataclasses import dataclass
from functools import cached_property
from typing import Final, TypeVar

from replication.ports import Clock, IncomingCall, PrincipalKind, Random
from streamlog.access.audit import AccessAudit
from streamlog.access.ports import (
    AccessPorts,
    JwtClaims,
    KeysUnavailable,
    TokenExpired,
    TokenRefused,
)
from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import (
    API_KEY_PREFIX,
    OIDC_PREFIX,
    USER_PREFIX,
    ApiKey,
    token_hash,
)
from streamlog.model.access.scram import ScramCredential
from streamlog.model.access.signatures import SharedAccessSignature
from streamlog.model.errors import Reason, StreamlogError

SESSION_TOKEN_PREFIX: Final = "sls_"  # noqa: S105
_SIGNATURE_MECHANISM: Final = "shared access signature"
CACHE_ENTRIES_MAX: Final = 10_000
"""The most verified JWTs, and the most audited logins, that a node remembers."""
CACHED_JWT_CHARACTERS_MAX: Final = 16 << 20
"""The most characters, in total, of the JWTs whose verified claims a node caches.

The size is limited because one JWT may list hundreds of roles.
"""
_CLIENT_MESSAGES_BY_REASON: Final = {
    Reason.AUTHENTICATION_REQUIRED: "the cluster requires a login",
    Reason.AUTHENTICATION_FAILED: "the credentials are wrong, have expired or were revoked",
    Reason.SESSION_EXPIRED: "the session has ended; log in again",
    Reason.AUTHENTICATION_UNAVAILABLE: "the node does not have the keys of the OpenID provider",
}
"""The generic error message that a client gets for each reason of a failed authentication.

The details go only to the logs.
"""

KeyT = TypeVar("KeyT")
ValueT = TypeVar("ValueT")


@dataclass(frozen=True, slots=True)
class AuthenticatedUser:
    """An authenticated user and the credential that it presented."""

    user: str
    mechanism: str
    credential: ScramCredential | ApiKey | JwtClaims | None = None
    """The credential, or None for a client certificate."""

    @property
    def given_roles(self) -> tuple[str, ...]:
        """The roles in the user's JWT from an OpenID provider, or () for other kinds of login."""
        return self.credential.roles if isinstance(self.credential, JwtClaims) else ()


class Authenticator:
    """Verifies a caller's session token, API key, signature, JWT or client certificate.

    Each failure is written to the audit log, and raised as StreamlogError.
    """

    def __init__(
        self,
        view: ClusterView,
        clock: Clock,
        random: Random,
        ports: AccessPorts,
        audit: AccessAudit,
    ) -> None:
        self._view = view
        self._clock = clock
        self._random = random
        self._verify_jwt = ports.verify_jwt
        self._audit = audit
        self._jwt_cache: dict[bytes, tuple[JwtClaims, int]] = {}
        """The claims and the length of each verified token, by its hash and oldest first."""
        self._cached_jwt_characters = 0
        self._audited_logins: dict[tuple[str, str, str, str], None] = {}
        self.is_ready = False
        """Whether the node may authenticate callers, because its copy of the metadata has caught up.

        The metadata then includes all revocations that were made while the node was down.
        """

    def check_ready(self) -> None:
        """Raise METADATA_UNAVAILABLE unless the node can authenticate callers."""
        if not self.is_ready:
            raise StreamlogError(
                Reason.METADATA_UNAVAILABLE,
                "the node has not joined its cluster yet, or is stopping",
                retry_after_ms=200,
            )

    async def identify(self, call: IncomingCall) -> AuthenticatedUser:
        """Authenticate a call by its bearer token, or by its client certificate if it has no token.

        An invalid token is refused even if the certificate is valid.
        """
        if not has_credentials(call):
            raise self.audit_and_build_login_error(
                call, "no credentials", public_reason=Reason.AUTHENTICATION_REQUIRED
            )
        self.check_ready()
        scheme, _, token = call.authorization.partition(" ")
        if not call.authorization:
            identity = AuthenticatedUser(call.principal.name, "certificate")
        elif scheme.lower() != "bearer" or not token.isascii():
            raise self.audit_and_build_login_error(
                call, "the authorization header is not a bearer token"
            )
        elif token.startswith(SESSION_TOKEN_PREFIX):
            return self._identify_by_session_token(call, token)
        elif token.startswith(API_KEY_PREFIX):
            identity = self._identify_by_api_key(call, token)
        else:
            identity = await self._identify_by_jwt(call, token)
        return self._verify_and_audit(call, identity)

    def identify_by_signature(
        self, call: IncomingCall, signature: SharedAccessSignature
    ) -> AuthenticatedUser:
        """Authenticate a Service Bus client by a shared access signature made with an API key.

        The returned identity stays valid as long as that key does. So the caller must itself enforce the
        signature's resource scope, and must stop using the identity when the signature expires.
        """
        self.check_ready()
        if (api_key := self._view.policy.api_keys.get(signature.key_id)) is None:
            raise self.audit_and_build_login_error(call, "there is no such API key")
        if not signature.is_signed_with(api_key):
            raise self.audit_and_build_login_error(
                call, f"wrong signature for the {api_key.key}", api_key.user
            )
        if not api_key.shared_access:
            raise self.audit_and_build_login_error(
                call, f"the {api_key.key} was created without shared access", api_key.user
            )
        if signature.expires_at_ms <= self._clock.wall_ms():
            raise self.audit_and_build_login_error(
                call, f"the signature of the {api_key.key} has expired", api_key.user
            )
        return self._verify_and_audit(
            call, AuthenticatedUser(api_key.user, _SIGNATURE_MECHANISM, api_key)
        )

    def _verify_and_audit(
        self, call: IncomingCall, identity: AuthenticatedUser
    ) -> AuthenticatedUser:
        """Check that an identity is still valid, and audit its first login from this peer."""
        self.verify(call, identity)
        key_id = identity.credential.key_id if isinstance(identity.credential, ApiKey) else ""
        if (
            login_cache_key := (call.peer, identity.user, identity.mechanism, key_id)
        ) not in self._audited_logins:
            _put_evicting_oldest(self._audited_logins, login_cache_key, None)
            self._audit.record_login(call, USER_PREFIX + identity.user, identity.mechanism, key_id)
        return identity

    def verify(self, call: IncomingCall, identity: AuthenticatedUser) -> None:
        """Raise StreamlogError if the identity has expired or been revoked."""
        policy = self._view.policy
        user = identity.user
        match identity.credential:
            case JwtClaims() as claims:
                if claims.expires_at_ms <= self._clock.wall_ms():
                    raise self.audit_and_build_login_error(
                        call, "the JWT has expired", user, Reason.SESSION_EXPIRED
                    )
                if not claims.is_trusted():
                    reason = "the key of the JWT was withdrawn"
                    raise self.audit_and_build_login_error(
                        call, reason, user, Reason.SESSION_EXPIRED
                    )
            case _ if user not in policy.users:
                raise self.audit_and_build_login_error(call, "there is no such user", user)
            case ScramCredential() as credential:
                if credential not in policy.users[user].credentials:
                    raise self.audit_and_build_login_error(call, "the password was changed", user)
            case ApiKey() as api_key_at_login:
                current_api_key = policy.api_keys.get(api_key_at_login.key_id)
                if current_api_key is None or (
                    current_api_key.user,
                    current_api_key.token_hash,
                ) != (user, api_key_at_login.token_hash):
                    raise self.audit_and_build_login_error(
                        call, f"the {api_key_at_login.key} was deleted", user
                    )
                if (
                    current_api_key.expires_at_ms
                    and current_api_key.expires_at_ms <= self._clock.wall_ms()
                ):
                    raise self.audit_and_build_login_error(
                        call, f"the {current_api_key.key} has expired", user
                    )
                if identity.mechanism == _SIGNATURE_MECHANISM and not current_api_key.shared_access:
                    raise self.audit_and_build_login_error(
                        call, f"the {current_api_key.key} has lost its shared access", user
                    )

    def credential_of(self, user: str, mechanism: str) -> ScramCredential | None:
        """Return the user's stored password hash for this SCRAM mechanism, or None."""
        stored_user = self._view.policy.users.get(user)
        for credential in stored_user.credentials if stored_user else ():
            if credential.mechanism == mechanism:
                return credential
        return None

    def issue_session_token(self, user: str, credential: ScramCredential, lifetime_ms: int) -> str:
        """Issue a session token to a user whose password has been verified."""
        expiry_ms = int(self._clock.monotonic_ms()) + lifetime_ms
        token_body = f"{SESSION_TOKEN_PREFIX}{credential.mechanism}:{user}:{expiry_ms}"
        return f"{token_body}:{self._session_mac(token_body, credential)}"

    def audit_and_build_login_error(
        self,
        call: IncomingCall,
        detailed_reason: str,
        user: str = "",
        public_reason: Reason = Reason.AUTHENTICATION_FAILED,
    ) -> StreamlogError:
        """Log `detailed_reason`, and return a generic error for the caller."""
        self._audit.record_refusal(
            "login_refused", call, user and USER_PREFIX + user, detailed_reason
        )
        return StreamlogError(public_reason, _CLIENT_MESSAGES_BY_REASON[public_reason])

    @cached_property
    def _session_key(self) -> bytes:
        return self._random.getrandbits(256).to_bytes(32)

    def _session_mac(self, token_body: str, credential: ScramCredential | None) -> str:
        mac_input = f"{token_body}:{credential.stored_key.hex() if credential else ''}".encode()
        return hashlib.blake2b(mac_input, key=self._session_key, digest_size=32).hexdigest()

    def _identify_by_session_token(self, call: IncomingCall, token: str) -> AuthenticatedUser:
        token_body, _, mac = token.rpartition(":")
        mechanism, _, user_and_expiry = token_body.removeprefix(SESSION_TOKEN_PREFIX).partition(":")
        user, _, expiry_ms = user_and_expiry.partition(":")
        credential = self.credential_of(user, mechanism)
        if (
            not hmac.compare_digest(mac, self._session_mac(token_body, credential))
            or credential is None
        ):
            reason = "the session token was issued by another process or for an old password"
            raise self.audit_and_build_login_error(
                call, reason, public_reason=Reason.SESSION_EXPIRED
            )
        if int(expiry_ms) <= self._clock.monotonic_ms():
            raise self.audit_and_build_login_error(
                call, "the session has expired", user, Reason.SESSION_EXPIRED
            )
        return AuthenticatedUser(user, mechanism, credential)

    def _identify_by_api_key(self, call: IncomingCall, api_key_secret: str) -> AuthenticatedUser:
        token_digest = token_hash(api_key_secret)
        key_record = self._view.policy.api_keys.get(
            api_key_secret.removeprefix(API_KEY_PREFIX).partition("_")[0]
        )
        if key_record is None:
            raise self.audit_and_build_login_error(call, "there is no such API key")
        if not hmac.compare_digest(token_digest, key_record.token_hash):
            raise self.audit_and_build_login_error(
                call, f"wrong secret for the {key_record.key}", key_record.user
            )
        return AuthenticatedUser(key_record.user, "API key", key_record)

    async def _identify_by_jwt(self, call: IncomingCall, token: str) -> AuthenticatedUser:
        if self._verify_jwt is None:
            raise self.audit_and_build_login_error(
                call, "the token is not an API key, and oidc.issuer is not set"
            )
        claims, _ = self._jwt_cache.get(token_digest := token_hash(token), (None, 0))
        if claims is None or not claims.is_trusted():
            try:
                claims = await self._verify_jwt(token, self._clock.wall_ms())
            except TokenExpired as error:
                raise self.audit_and_build_login_error(
                    call, str(error), public_reason=Reason.SESSION_EXPIRED
                ) from None
            except TokenRefused as error:
                raise self.audit_and_build_login_error(call, str(error)) from None
            except KeysUnavailable as error:
                public_reason = Reason.AUTHENTICATION_UNAVAILABLE
                raise self.audit_and_build_login_error(
                    call, str(error), public_reason=public_reason
                ) from None
            self._cache_jwt(token_digest, claims, len(token))
        return AuthenticatedUser(OIDC_PREFIX + claims.user, "OIDC", claims)

    def _cache_jwt(self, token_digest: bytes, claims: JwtClaims, character_count: int) -> None:
        if token_digest not in self._jwt_cache:
            self._cached_jwt_characters += character_count
        self._jwt_cache[token_digest] = claims, character_count
        while (
            len(self._jwt_cache) > CACHE_ENTRIES_MAX
            or self._cached_jwt_characters > CACHED_JWT_CHARACTERS_MAX
        ):
            self._cached_jwt_characters -= self._jwt_cache.pop(next(iter(self._jwt_cache)))[1]


def has_credentials(call: IncomingCall) -> bool:
    """Return whether the call carries a token or a user's certificate."""
    return bool(call.authorization) or call.principal.kind is PrincipalKind.USER


def _put_evicting_oldest(bounded_cache: dict[KeyT, ValueT], key: KeyT, value: ValueT) -> None:
    if len(bounded_cache) >= CACHE_ENTRIES_MAX:
        del bounded_cache[next(iter(bounded_cache))]
    bounded_cache[key] = value
