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

from replication.ports import Call, Clock, PrincipalKind, Random
from streamlog.access.audit import Audit
from streamlog.access.ports import AccessPorts, Claims, KeysUnavailable, TokenExpired, TokenRefused
from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import API_KEY, OIDC, USER, ApiKey, token_hash
from streamlog.model.access.scram import ScramCredential
from streamlog.model.access.signatures import Signature
from streamlog.model.errors import Reason, StreamlogError

SESSION: Final = "sls_"
_SIGNATURE: Final = "shared access signature"
REMEMBERED_MAX: Final = 10_000
"""The most verified JWTs, and the most audited logins, that a node remembers."""
REMEMBERED_CHARACTERS_MAX: Final = 16 << 20
"""The total length of the JWTs whose claims are remembered. One may list hundreds of roles."""
_TOLD: Final = {
    Reason.AUTHENTICATION_REQUIRED: "the cluster requires a login",
    Reason.AUTHENTICATION_FAILED: "the credentials are wrong, have expired or were revoked",
    Reason.SESSION_EXPIRED: "the session has ended; log in again",
    Reason.AUTHENTICATION_UNAVAILABLE: "the node does not have the keys of the OpenID provider",
}
"""The only messages that refused callers receive. The details go to the logs."""

KeyT = TypeVar("KeyT")
ValueT = TypeVar("ValueT")


@dataclass(frozen=True, slots=True)
class Identity:
    """An authenticated user and the credential that it presented."""

    user: str
    mechanism: str
    proof: ScramCredential | ApiKey | Claims | None = None
    """The credential, or None for a client certificate."""

    @property
    def given_roles(self) -> tuple[str, ...]:
        """The roles that the OpenID provider assigned."""
        return self.proof.roles if isinstance(self.proof, Claims) else ()


class Authenticator:
    """Verifies callers' credentials. It audits each refusal and raises it as StreamlogError."""

    def __init__(
        self, view: ClusterView, clock: Clock, random: Random, ports: AccessPorts, audit: Audit
    ) -> None:
        self._view, self._clock, self._random = view, clock, random
        self._verify_jwt, self._audit = ports.verify_jwt, audit
        self._jwts: dict[bytes, tuple[Claims, int]] = {}
        """The claims and the length of each verified token, by its hash and oldest first."""
        self._jwt_characters = 0
        self._audited: dict[tuple[str, str, str, str], None] = {}
        self.ready = False
        """Whether the metadata includes all revocations made while the node was down."""

    def check_ready(self) -> None:
        """Raise METADATA_UNAVAILABLE unless the node can authenticate callers."""
        if not self.ready:
            raise StreamlogError(
                Reason.METADATA_UNAVAILABLE,
                "the node has not joined its cluster yet, or is stopping",
                retry_after_ms=200,
            )

    async def identify(self, call: Call) -> Identity:
        """Authenticate the caller.

        A token overrides a certificate. An invalid token is refused even with a valid certificate.
        """
        if not has_credentials(call):
            raise self.refusal(call, "no credentials", told=Reason.AUTHENTICATION_REQUIRED)
        self.check_ready()
        scheme, _, token = call.authorization.partition(" ")
        if not call.authorization:
            identity = Identity(call.principal.name, "certificate")
        elif scheme.lower() != "bearer" or not token.isascii():
            raise self.refusal(call, "the authorization header is not a bearer token")
        elif token.startswith(SESSION):
            return self._of_session(call, token)
        elif token.startswith(API_KEY):
            identity = self._of_api_key(call, token)
        else:
            identity = await self._of_jwt(call, token)
        return self._accepted(call, identity)

    def identify_signer(self, call: Call, signature: Signature) -> Identity:
        """Authenticate by a shared access signature.

        The identity lasts as long as the key. The caller must enforce the signature's resource, and
        must stop using the identity when the signature expires.
        """
        self.check_ready()
        if (key := self._view.policy.api_keys.get(signature.key_id)) is None:
            raise self.refusal(call, "there is no such API key")
        if not signature.is_made_with(key):
            raise self.refusal(call, f"wrong signature for the {key.key}", key.user)
        if not key.shared_access:
            raise self.refusal(call, f"the {key.key} was created without shared access", key.user)
        if signature.expires_at_ms <= self._clock.wall_ms():
            raise self.refusal(call, f"the signature of the {key.key} has expired", key.user)
        return self._accepted(call, Identity(key.user, _SIGNATURE, key))

    def _accepted(self, call: Call, identity: Identity) -> Identity:
        """Check that an identity is still valid, and audit its first login from this peer."""
        self.verify(call, identity)
        key_id = identity.proof.key_id if isinstance(identity.proof, ApiKey) else ""
        if (login := (call.peer, identity.user, identity.mechanism, key_id)) not in self._audited:
            _remember(self._audited, login, None)
            self._audit.login(call, USER + identity.user, identity.mechanism, key_id)
        return identity

    def verify(self, call: Call, identity: Identity) -> None:
        """Raise StreamlogError if the identity has expired or been revoked."""
        policy, user = self._view.policy, identity.user
        match identity.proof:
            case Claims() as claims:
                if claims.expires_at_ms <= self._clock.wall_ms():
                    raise self.refusal(call, "the JWT has expired", user, Reason.SESSION_EXPIRED)
                if not claims.is_trusted():
                    why = "the key of the JWT was withdrawn"
                    raise self.refusal(call, why, user, Reason.SESSION_EXPIRED)
            case _ if user not in policy.users:
                raise self.refusal(call, "there is no such user", user)
            case ScramCredential() as credential:
                if credential not in policy.users[user].credentials:
                    raise self.refusal(call, "the password was changed", user)
            case ApiKey() as proved:
                key = policy.api_keys.get(proved.key_id)
                if key is None or (key.user, key.token_hash) != (user, proved.token_hash):
                    raise self.refusal(call, f"the {proved.key} was deleted", user)
                if key.expires_at_ms and key.expires_at_ms <= self._clock.wall_ms():
                    raise self.refusal(call, f"the {key.key} has expired", user)
                if identity.mechanism == _SIGNATURE and not key.shared_access:
                    raise self.refusal(call, f"the {key.key} has lost its shared access", user)

    def credential_of(self, user: str, mechanism: str) -> ScramCredential | None:
        """Return the user's stored credential for this mechanism, if there is one."""
        known = self._view.policy.users.get(user)
        for credential in known.credentials if known else ():
            if credential.mechanism == mechanism:
                return credential
        return None

    def session_token(self, user: str, credential: ScramCredential, lifetime_ms: int) -> str:
        """Issue a session token to a user whose password has been verified."""
        expiry_ms = int(self._clock.monotonic_ms()) + lifetime_ms
        text = f"{SESSION}{credential.mechanism}:{user}:{expiry_ms}"
        return f"{text}:{self._mac(text, credential)}"

    def refusal(
        self, call: Call, why: str, user: str = "", told: Reason = Reason.AUTHENTICATION_FAILED
    ) -> StreamlogError:
        """Log the detailed reason `why`, and return a generic error for the caller."""
        self._audit.refusal("login_refused", call, user and USER + user, why)
        return StreamlogError(told, _TOLD[told])

    @cached_property
    def _session_key(self) -> bytes:
        return self._random.getrandbits(256).to_bytes(32)

    def _mac(self, text: str, credential: ScramCredential | None) -> str:
        signed = f"{text}:{credential.stored_key.hex() if credential else ''}".encode()
        return hashlib.blake2b(signed, key=self._session_key, digest_size=32).hexdigest()

    def _of_session(self, call: Call, token: str) -> Identity:
        text, _, mac = token.rpartition(":")
        mechanism, _, rest = text.removeprefix(SESSION).partition(":")
        user, _, expiry_ms = rest.partition(":")
        credential = self.credential_of(user, mechanism)
        if not hmac.compare_digest(mac, self._mac(text, credential)) or credential is None:
            why = "the session token was issued by another process or for an old password"
            raise self.refusal(call, why, told=Reason.SESSION_EXPIRED)
        if int(expiry_ms) <= self._clock.monotonic_ms():
            raise self.refusal(call, "the session has expired", user, Reason.SESSION_EXPIRED)
        return Identity(user, mechanism, credential)

    def _of_api_key(self, call: Call, token: str) -> Identity:
        hashed = token_hash(token)
        key = self._view.policy.api_keys.get(token.removeprefix(API_KEY).partition("_")[0])
        if key is None:
            raise self.refusal(call, "there is no such API key")
        if not hmac.compare_digest(hashed, key.token_hash):
            raise self.refusal(call, f"wrong secret for the {key.key}", key.user)
        return Identity(key.user, "API key", key)

    async def _of_jwt(self, call: Call, token: str) -> Identity:
        if self._verify_jwt is None:
            raise self.refusal(call, "the token is not an API key, and oidc.issuer is not set")
        claims, _ = self._jwts.get(hashed := token_hash(token), (None, 0))
        if claims is None or not claims.is_trusted():
            try:
                claims = await self._verify_jwt(token, self._clock.wall_ms())
            except TokenExpired as error:
                raise self.refusal(call, str(error), told=Reason.SESSION_EXPIRED) from None
            except TokenRefused as error:
                raise self.refusal(call, str(error)) from None
            except KeysUnavailable as error:
                told = Reason.AUTHENTICATION_UNAVAILABLE
                raise self.refusal(call, str(error), told=told) from None
            self._remember_jwt(hashed, claims, len(token))
        return Identity(OIDC + claims.user, "OIDC", claims)

    def _remember_jwt(self, hashed: bytes, claims: Claims, characters: int) -> None:
        if hashed not in self._jwts:
            self._jwt_characters += characters
        self._jwts[hashed] = claims, characters
        while len(self._jwts) > REMEMBERED_MAX or self._jwt_characters > REMEMBERED_CHARACTERS_MAX:
            self._jwt_characters -= self._jwts.pop(next(iter(self._jwts)))[1]


def has_credentials(call: Call) -> bool:
    """Return whether the call carries a token or a user's certificate."""
    return bool(call.authorization) or call.principal.kind is PrincipalKind.USER


def _remember(memory: dict[KeyT, ValueT], key: KeyT, value: ValueT) -> None:
    if len(memory) >= REMEMBERED_MAX:
        del memory[next(iter(memory))]
    memory[key] = value
