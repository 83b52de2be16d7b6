"""This target fuzzes a secured node's authorization header, JWTs, key sets and page tokens.

A mutated credential must be refused, unless it is another spelling of the same one. JWTs are also
mutated before they are signed, as if a provider signed anything.
"""

from __future__ import annotations

import json
from functools import partial
from random import Random
from typing import Any, Final

import jwt
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from jwt.utils import base64url_decode, base64url_encode

from jepsen_like.fuzz.closed_node import ClosedNode
from jepsen_like.fuzz.mutations import mutate_bytes, mutate_text
from jepsen_like.fuzz.runner import Check
from replication.ports import StatusCode
from streamlog.access.ports import JwtClaims, TokenRefused
from streamlog.adapters.identity.jwt_keys import CLOCK_LEEWAY_MS, JwtVerifier, parse_keys
from streamlog.model.errors import StreamlogError
from streamlog.model.settings.node import NodeConfig
from streamlog.serving.page_tokens import decode_token, encode_token
from streamlog.v1.access_service_pb2 import WhoAmIResponse

_ISSUER: Final = "https://issuer.invalid"
_NOW_S: Final = 1_000_000
_CLAIMS: Final = {
    "iss": _ISSUER,
    "aud": ["streamlog"],
    "sub": "carol",
    "exp": 10**11,
    "nbf": _NOW_S,
    "realm": {"roles": ["analysts"]},
}
_NAMES: Final = ("alg", "kid", "crit", "b64", "jwk", "iat", "jti", "use", "d", "k", "crv", "kty")
_VALUES: Final[tuple[object, ...]] = (
    *(None, True, False, 0, -1, 1.5, 10**400, float("inf"), float("nan"), [], {}, ["b64"]),
    *("", "\ud800", "none", "HS256", "RS256", "ES256", "EdDSA", "RSA", "EC", "OKP", "oct", "P-384"),
)


class _Provider:
    """This identity provider has the same keys in every run, each named after its algorithm."""

    def __init__(self) -> None:
        p, q, e = 2**1279 - 1, 2**2203 - 1, 65_537  # Mersenne primes.
        d = pow(e, -1, (p - 1) * (q - 1))
        numbers = (p, q, d, d % (p - 1), d % (q - 1), pow(q, -1, p), rsa.RSAPublicNumbers(e, p * q))
        self._keys: dict[str, Any] = {
            "RS256": rsa.RSAPrivateNumbers(*numbers).private_key(
                unsafe_skip_rsa_key_validation=True
            ),
            "ES256": ec.derive_private_key(7, ec.SECP256R1()),
            "EdDSA": ed25519.Ed25519PrivateKey.from_private_bytes(bytes(32)),
        }
        self.published = {
            name: {"kid": name, **jwt.get_algorithm_by_name(name).to_jwk(key.public_key(), True)}
            for name, key in self._keys.items()
        }
        self.tokens = {
            name: self.signed(name, _json({"alg": name, "kid": name}), _json(_CLAIMS))
            for name in self._keys
        }
        self.config = NodeConfig(
            oidc_issuer=_ISSUER, oidc_audience="streamlog", oidc_roles_claim="realm.roles"
        )
        self.verifier = JwtVerifier(self.config)
        self.verifier.set_trusted_keys(parse_keys(_json({"keys": list(self.published.values())})))

    def signed(self, name: str, header: bytes, claims: bytes) -> str:
        text = base64url_encode(header) + b"." + base64url_encode(claims)
        signature = jwt.get_algorithm_by_name(name).sign(text, self._keys[name])
        return (text + b"." + base64url_encode(signature)).decode()

    async def verify(self, token: str, now_ms: int) -> JwtClaims:
        return self.verifier.verify(token, now_ms)


def prepare() -> Check:
    """Return the check. One node gets all headers, so a leak from refused ones is noticed."""
    provider = _Provider()
    checks: list[Check] = [
        partial(_header, ClosedNode(provider.verify), provider),
        partial(_signed_jwt, provider),
        partial(_key_set, provider),
        _page_token,
    ]
    return lambda rng: rng.choices(checks, (4, 4, 2, 1))[0](rng)


def _header(node: ClosedNode, provider: _Provider, rng: Random) -> str:
    kind = rng.choice(("session", "API key", "JWT"))
    if kind == "JWT":
        user, sound = "oidc:carol", "Bearer " + provider.tokens[rng.choice(("RS256", "EdDSA"))]
    else:
        user, sound = ("admin", node.log_in()) if kind == "session" else ("alice", node.alice)
    header = mutate_text(rng, sound, "surrogateescape")
    if kind == "JWT" and rng.random() < 0.5:
        parts, at = sound.removeprefix("Bearer ").split("."), rng.randrange(2)
        changed = _mutate_json(rng, json.loads(base64url_decode(parts[at])))
        parts[at], parts[2] = base64url_encode(changed).decode(), rng.choice((parts[2], ""))
        header = "Bearer " + ".".join(parts)
    answer = node.call("WhoAmI", [b""], header)
    if answer.code is StatusCode.UNAUTHENTICATED and header != sound:
        return f"{kind} refused"
    assert WhoAmIResponse.FromString(answer.messages[0]).principal == f"User:{user}", header
    assert _meaning(header) == _meaning(sound), header
    return f"{kind} accepted"


def _meaning(header: str) -> object:
    """Normalise a header by ignoring the scheme's case and the spare bits of a signature's base64."""
    scheme, _, token = header.partition(" ")
    signed, dot, signature = token.rpartition(".")
    return scheme.lower(), (signed, base64url_decode(signature)) if dot else token


def _signed_jwt(provider: _Provider, rng: Random) -> str:
    (name,) = rng.choices(("RS256", "ES256", "EdDSA"), (1, 10, 10))
    parts, changed = ({"alg": name, "kid": name}, _CLAIMS), rng.choice((0, 1, 1))
    header, payload = (
        _mutate_json(rng, part) if at == changed else _json(part) for at, part in enumerate(parts)
    )
    try:
        claims = provider.verifier.verify(provider.signed(name, header, payload), _NOW_S * 1_000)
    except TokenRefused:
        return "signed JWT refused"
    said = json.loads(payload)
    assert json.loads(header)["alg"] == name, header
    assert (said["iss"], said["sub"]) == (_ISSUER, claims.user), payload
    assert "streamlog" in (said["aud"] if isinstance(said["aud"], list) else [said["aud"]]), payload
    assert (
        said.get("nbf", 0) - CLOCK_LEEWAY_MS / 1e3 <= _NOW_S < said["exp"] + CLOCK_LEEWAY_MS / 1e3
    ), payload
    WhoAmIResponse(principal=claims.user, roles=claims.roles)  # Raises unless UTF-8 encodable.
    return "signed JWT accepted"


def _key_set(provider: _Provider, rng: Random) -> str:
    name = rng.choice(list(provider.published))
    try:
        keys = parse_keys(_mutate_json(rng, {"keys": [provider.published[name]]}))
    except ValueError:
        keys = {}
    verifier = JwtVerifier(provider.config)
    verifier.set_trusted_keys(provider.verifier.keys)
    verifier.set_trusted_keys(keys)
    try:
        verifier.verify(provider.tokens[name], _NOW_S * 1_000)
    except TokenRefused:
        return "key set refused"
    assert keys[name, name].key == provider.verifier.keys[name, name].key, name
    return "key set accepted"


def _page_token(rng: Random) -> str:
    name = mutate_text(rng, "orders")
    assert decode_token(encode_token(name), "ListTopics") == (name or None), name
    try:
        decode_token(mutate_text(rng, encode_token(name)), "ListTopics")
        return "page token accepted"
    except StreamlogError:
        return "page token refused"


def _json(value: object) -> bytes:
    return json.dumps(value).encode()


def _mutate_json(rng: Random, value: object) -> bytes:
    return mutate_bytes(rng, _json(value)) if rng.random() < 0.3 else _json(_changed(rng, value))


def _changed(rng: Random, value: object) -> object:
    if rng.random() < 0.85:
        match value:
            case dict():
                name = rng.choice((*value, *value, rng.choice(_NAMES)))
                rest = {key: each for key, each in value.items() if key != name}
                return rest if rng.random() < 0.1 else rest | {name: _changed(rng, value.get(name))}
            case list():
                return [_changed(rng, each) for each in value]
            case str() if rng.random() < 0.5:
                return mutate_text(rng, value)
    return rng.choice((*_VALUES, [value], {"a": value}))
