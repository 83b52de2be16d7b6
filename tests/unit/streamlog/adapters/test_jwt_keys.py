"""Which tokens prove something, and which keys of a provider are trusted."""

from __future__ import annotations

import hmac
import json
import time
from typing import Any

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from jwt.utils import base64url_encode

from streamlog.access.ports import TokenRefused
from streamlog.adapters.identity.jwt_keys import JwtVerifier, SigningKeys, parse_keys
from streamlog.model.settings.node import NodeConfig
from tests.support.fakes.oidc_provider import AUDIENCE, claims_of, jwk

ISSUER = "https://issuer.test"
NOW_S = int(time.time())
NOW_MS = 1_000 * NOW_S
RSA, OTHER = (rsa.generate_private_key(65_537, 2_048) for _ in range(2))
PUBLISHED = jwk(RSA, "k", "RS256")


def keys(*listed: object) -> SigningKeys:
    return parse_keys(json.dumps({"keys": listed}).encode())


def verifier(*listed: object, **settings: Any) -> JwtVerifier:
    made = JwtVerifier(NodeConfig(oidc_issuer=ISSUER, oidc_audience=AUDIENCE, **settings))
    made.set_trusted_keys(keys(*listed or [PUBLISHED]))
    return made


def token(key: Any = RSA, algorithm: str = "RS256", **changes: Any) -> str:
    payload = json.dumps(claims_of(ISSUER, **changes)).encode()
    return jwt.PyJWS().encode(payload, key, algorithm, {"kid": "k"})


def with_hmac(header: str) -> str:
    """By the public key, which PyJWT would refuse to sign with."""
    text = base64url_encode(header.encode()) + b"." + token().split(".")[1].encode()
    secret = RSA.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    return (text + b"." + base64url_encode(hmac.digest(secret, text, "sha256"))).decode()


@pytest.mark.parametrize(
    ("algorithm", "key"),
    [
        ("RS256", RSA),
        ("PS512", RSA),
        ("ES256", ec.generate_private_key(ec.SECP256R1())),
        ("ES384", ec.generate_private_key(ec.SECP384R1())),
        ("ES512", ec.generate_private_key(ec.SECP521R1())),
        ("EdDSA", ed25519.Ed25519PrivateKey.generate()),
    ],
)
def test_a_token_of_each_kind_of_key_names_its_user(algorithm: str, key: Any) -> None:
    signed = token(key, algorithm, exp=NOW_S - 29, nbf=NOW_S + 29, aud=["other", AUDIENCE])
    claims = verifier(jwk(key, "k", algorithm)).verify(signed, NOW_MS)
    assert (claims.user, claims.roles, claims.expires_at_ms) == ("alice", (), NOW_MS + 1_000)


BAD = {
    "other issuer": (token(iss="https://other.test"), "issuer is not"),
    "part of the issuer": (token(iss=ISSUER[:-1]), "issuer is not"),
    "other audience": (token(aud="other"), "audience is not"),
    "other key": (token(OTHER), "signature is wrong"),
    "key in the header": (
        jwt.encode(claims_of(ISSUER), OTHER, "RS256", {"jwk": jwk(OTHER, "k", "RS256")}),
        "signature is wrong",
    ),
    "no signature": (token().rpartition(".")[0] + ".", "signature is wrong"),
    "alg none": (token(None, "none"), "algorithm is not"),
    "HMAC by the public key": (with_hmac('{"alg":"HS256","kid":"k"}'), "algorithm is not"),
    "alg of another key": (with_hmac('{"alg":"ES256","kid":"k"}'), "does not publish"),
    "alg is a list": (with_hmac('{"alg":[]}'), "algorithm is not"),
    "kid is a list": (with_hmac('{"alg":"RS256","kid":[]}'), "not a JWT"),
    "deep header": (with_hmac("[" * 5_000), "not a JWT"),
    "no exp": (token(exp=None), "no claim exp"),
    "no aud": (token(aud=None), "no claim aud"),
    "no iss": (token(iss=None), "no claim iss"),
    "no sub": (token(sub=None), "no claim sub"),
    "expired": (token(exp=NOW_S - 30), "has expired"),
    "not before": (token(nbf=NOW_S + 60), "not valid yet"),
    "clock ahead": (token(iat=NOW_S + 60), "not valid yet"),
    "exp is text": (token(exp=str(NOW_S + 60)), "not a time"),
    "exp is NaN": (token(exp=float("nan")), "not a time|malformed"),
    "exp in milliseconds": (token(exp=NOW_MS), "not a time"),
    "user is a number": (token(sub=7), "malformed"),
    "user is empty": (token(sub=""), "oidc.user.claim"),
    "user has a space": (token(sub="a b"), "oidc.user.claim"),
    "user has a newline": (token(sub="a\nb"), "oidc.user.claim"),
    "user is long": (token(sub="a" * 251), "oidc.user.claim"),
    "roles are an object": (token(roles={"admin": False}), "oidc.roles.claim"),
    "huge": (token(more="a" * 45_000), "at most 60000"),
    "empty": ("", "not a JWT"),
}


@pytest.mark.parametrize("case", BAD)
def test_a_bad_token_is_refused_with_the_reason(case: str) -> None:
    text, reason = BAD[case]
    with pytest.raises(TokenRefused, match=reason):
        verifier(oidc_roles_claim="roles").verify(text, NOW_MS)


@pytest.mark.parametrize(
    "claims", [{"a.b": ["x", "\ud800"]}, {"a": {"b": ["x"]}}, {"a": {"b": "x"}}]
)
def test_roles_are_found_by_name_or_path(claims: dict[str, Any]) -> None:
    assert verifier(oidc_roles_claim="a.b").verify(token(**claims), NOW_MS).roles == ("x",)


def test_an_email_address_that_is_not_verified_names_nobody() -> None:
    verify = verifier(oidc_user_claim="email").verify
    assert verify(token(email="a@b.test", email_verified=True), NOW_MS).user == "a@b.test"
    with pytest.raises(TokenRefused, match="not verified"):
        verify(token(email="a@b.test", email_verified=False), NOW_MS)


def test_keys_that_prove_nothing_are_left_out() -> None:
    found = keys(
        {"kty": "oct", "k": "c2VjcmV0", "alg": "HS256"},
        jwk(rsa.generate_private_key(65_537, 1_024), "short", "RS256"),
        jwt.get_algorithm_by_name("RS256").to_jwk(OTHER, as_dict=True),
        PUBLISHED | {"use": "enc"},
        PUBLISHED | {"n": 7},
        PUBLISHED | {"kid": []},
        None,
        PUBLISHED | {"alg": "PS256"},
    )
    assert set(found) == {("k", "PS256"), (None, "PS256")}


def test_trust_in_a_token_ends_when_its_key_id_names_another_key() -> None:
    made = verifier()
    claims = made.verify(token(), NOW_MS)
    made.set_trusted_keys(keys(PUBLISHED, jwk(OTHER, "next", "RS256")))
    assert claims.is_trusted()
    made.set_trusted_keys(keys(jwk(OTHER, "k", "RS256")))
    assert not claims.is_trusted()


@pytest.mark.parametrize("subject", [None, 7])
def test_sub_does_not_matter_when_another_claim_names_the_user(subject):
    signed = token(sub=subject, upn="ann@example.com")
    assert verifier(oidc_user_claim="upn").verify(signed, NOW_MS).user == "ann@example.com"


@pytest.mark.parametrize(
    ("claim", "roles"), [("scope", ("read:a", "write:b")), ("role", ("read:a write:b",))]
)
def test_only_the_scopes_of_oauth_are_separated_by_spaces(claim, roles):
    signed = token(**{claim: "read:a write:b"})
    assert verifier(oidc_roles_claim=claim).verify(signed, NOW_MS).roles == roles
