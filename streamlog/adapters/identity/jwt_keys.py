"""Parses an OpenID provider's signing keys, and verifies JWTs with them. It uses no I/O or clock.

PyJWT checks the signature, issuer and audience. The key determines the algorithm, so a token cannot
choose `none` or an HMAC with the public key (RFC 8725 §2.1). Keys and URLs in a token's header are
never used. PyJWT's own messages quote the token, so they are replaced.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

import jwt

from streamlog.access.ports import JwtClaims, TokenExpired, TokenRefused
from streamlog.model.access.checks import is_valid_role_name
from streamlog.model.access.tokens import TOKEN_CHARACTERS_MAX
from streamlog.model.settings.node import NodeConfig

ALGORITHMS: Final = {
    "RSA": ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"),
    "P-256": ("ES256",),
    "P-384": ("ES384",),
    "P-521": ("ES512",),
    "Ed25519": ("EdDSA",),
}
"""The allowed algorithms, by the key's curve or type."""
ALLOWED_RSA_KEY_BITS: Final = range(2_048, 8_193)
KEYS_MAX: Final = 100
CLOCK_LEEWAY_MS: Final = 30_000
USER_CHARACTERS_MAX: Final = 250
CLAIM_TIME_SECONDS_MAX: Final = 253_402_300_800
"""The limit on times in claims, which is the start of the year 10000."""

_ALLOWED_ALGORITHMS: Final = tuple(name for names in ALGORITHMS.values() for name in names)
_SCOPE_CLAIMS: Final = ("scope", "scp")
"""The JWT claims whose value is one string of names that are separated by spaces (RFC 8693 §4.2)."""
_COMPACT_JWT_PATTERN = re.compile(r"[\w-]+\.[\w-]+\.[\w-]*", re.ASCII)
_MALFORMED_INPUT_ERRORS: Final = (
    jwt.PyJWTError,
    ValueError,
    TypeError,
    LookupError,
    RecursionError,
)
"""The exceptions that PyJWT may raise for JSON of an unexpected shape."""

SigningKeys = Mapping[tuple[str | None, str], jwt.PyJWK]
"""Signing keys, by key id and algorithm."""


class UnknownKey(TokenRefused):
    """The token names an unknown key. The provider may have published it since the last fetch."""


def parse_json_object(document: bytes) -> dict[str, Any]:
    """Parse a JSON object. Raises ValueError for anything else."""
    with suppress(ValueError, RecursionError):
        if isinstance(content := json.loads(document), dict):
            return content
    raise ValueError("the answer is not a JSON object")


def parse_keys(document: bytes) -> SigningKeys:
    """Return the usable keys of a JWK set, and ignore the others (RFC 7517 §5). Raises ValueError."""
    jwk_entries = parse_json_object(document).get("keys")
    if not isinstance(jwk_entries, list) or len(jwk_entries) > KEYS_MAX:
        raise ValueError(f"the answer is not a JWK set of at most {KEYS_MAX} keys")
    keys: dict[tuple[str | None, str], jwt.PyJWK] = {}
    for jwk_entry in jwk_entries:
        # A key with "d" has its private part published, so anybody could sign with it.
        if (
            not isinstance(jwk_entry, dict)
            or jwk_entry.get("use", "sig") != "sig"
            or "d" in jwk_entry
        ):
            continue
        with suppress(*_MALFORMED_INPUT_ERRORS):
            for algorithm in ALGORITHMS[jwk_entry.get("crv") or jwk_entry["kty"]]:
                if jwk_entry.get("alg", algorithm) == algorithm:
                    key = jwt.PyJWK(jwk_entry, algorithm)
                    if key.key_type != "RSA" or key.key.key_size in ALLOWED_RSA_KEY_BITS:
                        keys[key.key_id, algorithm] = key
    if len({key_id for key_id, _ in keys}) == 1:  # Tokens need not name the only key.
        keys |= {(None, algorithm): key for (_, algorithm), key in keys.items()}
    return keys


class JwtVerifier:
    """Verifies JWTs according to the oidc.* settings.

    It trusts no key until `set_trusted_keys` is called.
    """

    def __init__(self, config: NodeConfig) -> None:
        self._config = config
        self.keys: SigningKeys = {}

    def set_trusted_keys(self, keys: SigningKeys) -> None:
        """Replace the trusted signing keys.

        The existing object is kept for each unchanged key, because a token that was verified earlier
        stays valid only while that same object is among the trusted keys.
        """
        old_keys = self.keys
        self.keys = {
            key_id_and_algorithm: old_keys[key_id_and_algorithm]
            if key_id_and_algorithm in old_keys and old_keys[key_id_and_algorithm].key == key.key
            else key
            for key_id_and_algorithm, key in keys.items()
        }

    def verify(self, token: str, now_ms: int) -> JwtClaims:
        """Verify the token and return its claims. Raises TokenRefused, and no other exception."""
        key_id_and_algorithm = _key_id_and_algorithm(token)
        if (key := self.keys.get(key_id_and_algorithm)) is None:
            raise UnknownKey(f"{self._config.oidc_issuer} does not publish the token's key")
        claims = self._decode_verified_claims(token, key)
        expires_at_ms = _time_claim_ms(claims, "exp") + CLOCK_LEEWAY_MS
        if now_ms >= expires_at_ms:
            raise TokenExpired("the token has expired")
        if (
            now_ms
            < max(_time_claim_ms(claims, "nbf"), _time_claim_ms(claims, "iat")) - CLOCK_LEEWAY_MS
        ):
            raise TokenRefused("the token is not valid yet: compare the clocks")
        user = _user_from_claims(claims, self._config.oidc_user_claim)
        roles = _roles_from_claims(claims, self._config.oidc_roles_claim)
        return JwtClaims(
            user, roles, expires_at_ms, lambda: self.keys.get(key_id_and_algorithm) is key
        )

    def _decode_verified_claims(self, token: str, key: jwt.PyJWK) -> dict[str, Any]:
        issuer = self._config.oidc_issuer
        audience = self._config.oidc_audience
        needs_sub = self._config.oidc_user_claim == "sub"
        try:
            return jwt.decode(
                token,
                key.key,
                [key.algorithm_name],
                issuer=issuer,
                audience=audience,
                options={
                    "require": ["exp", "aud", "iss", *(["sub"] if needs_sub else [])],
                    "verify_sub": needs_sub,
                    # PyJWT would ask this machine's clock.
                    "verify_exp": False,
                    "verify_nbf": False,
                    "verify_iat": False,
                },
            )
        except jwt.InvalidSignatureError:
            reason = "the token's signature is wrong"
        except jwt.MissingRequiredClaimError as error:
            reason = f"the token has no claim {error.claim}"
        except jwt.InvalidIssuerError:
            reason = f"the token's issuer is not {issuer} (oidc.issuer)"
        except jwt.InvalidAudienceError:
            reason = f"the token's audience is not {audience} (oidc.audience)"
        except _MALFORMED_INPUT_ERRORS:
            reason = "the token's claims are malformed"
        raise TokenRefused(reason)


def _key_id_and_algorithm(token: str) -> tuple[str | None, str]:
    if len(token) <= TOKEN_CHARACTERS_MAX and _COMPACT_JWT_PATTERN.fullmatch(token):
        with suppress(*_MALFORMED_INPUT_ERRORS):
            header = jwt.get_unverified_header(token)
            if header.get("alg") not in _ALLOWED_ALGORITHMS:
                raise TokenRefused(
                    f"the token's algorithm is not one of {', '.join(_ALLOWED_ALGORITHMS)}"
                )
            return header.get("kid"), header["alg"]
    raise TokenRefused(f"the token is not a JWT of at most {TOKEN_CHARACTERS_MAX} characters")


def _time_claim_ms(claims: Mapping[str, Any], claim_name: str) -> int:
    seconds = claims.get(claim_name, 0)
    if type(seconds) not in {int, float} or not 0 <= seconds < CLAIM_TIME_SECONDS_MAX:
        raise TokenRefused(f"the claim {claim_name} is not a time in seconds")
    return int(seconds * 1_000)


def _find_claim(claims: Mapping[str, Any], name: str) -> object:
    """Return the claim with this name, or None.

    If no claim has the exact name, its dots are a path, as in Keycloak's `realm_access.roles`.
    """
    claim: object = claims
    for part in [name] if name in claims else name.split("."):
        claim = claim.get(part) if isinstance(claim, dict) else None
    return claim


def _user_from_claims(claims: Mapping[str, Any], claim_name: str) -> str:
    user = _find_claim(claims, claim_name)
    if not (
        isinstance(user, str)
        and 0 < len(user) <= USER_CHARACTERS_MAX
        and user.isprintable()
        and " " not in user
    ):
        raise TokenRefused(
            f"the claim {claim_name} (oidc.user.claim) is not 1 to {USER_CHARACTERS_MAX} printable"
            " characters without spaces"
        )
    # Many providers let users enter any e-mail address.
    if claim_name == "email" and claims.get("email_verified", True) not in (True, "true"):
        raise TokenRefused("the provider has not verified the claim email")
    return user


def _roles_from_claims(claims: Mapping[str, Any], claim_name: str) -> tuple[str, ...]:
    if not claim_name or (claim := _find_claim(claims, claim_name)) is None:
        return ()
    if claim_name in _SCOPE_CLAIMS and isinstance(claim, str):
        claim = claim.split()
    roles = claim if isinstance(claim, list) else [claim]
    if not all(isinstance(role, str) for role in roles):
        raise TokenRefused(f"the claim {claim_name} (oidc.roles.claim) is not a list of names")
    # No ACL can name an invalid role, and a lone surrogate could not be encoded in a response.
    return tuple(filter(is_valid_role_name, roles))
