"""Parses and verifies AWS Signature Version 4 in the Authorization header."""

from __future__ import annotations

import hmac
import re
from collections.abc import Sequence
from datetime import UTC, datetime
from hashlib import sha256
from typing import Final, NamedTuple
from urllib.parse import quote, unquote_to_bytes

from streamlog.gateways.sqs.errors import AwsError

CLOCK_SKEW_S_MAX: Final = 15 * 60
_ALGORITHM: Final = "AWS4-HMAC-SHA256"
_AUTHORIZATION_PATTERN: Final = re.compile(
    rf"{_ALGORITHM} Credential=(\S+)/([0-9]{{8}})/([a-z0-9-]{{1,64}})/([a-z]+)/aws4_request,"
    r" ?SignedHeaders=([^\s,]+), ?Signature=([0-9a-f]{64})"
)


class AwsSignature(NamedTuple):
    """The fields of an AWS Signature Version 4 header. Do not trust them until `verify` has passed."""

    key_id: str
    date: str
    region: str
    service: str
    signed_headers: str
    digest: str


class SignedRequest(NamedTuple):
    """The parts of a request that a signature covers, as received. Header names are in lower case."""

    method: str
    path: bytes
    query: bytes
    headers: Sequence[tuple[bytes, bytes]]
    body: bytes


def parse_authorization(authorization: str) -> AwsSignature | None:
    """Parse an Authorization header, or return None if it is not a Version 4 signature."""
    match = _AUTHORIZATION_PATTERN.fullmatch(authorization)
    return AwsSignature(*match.groups()) if match else None


def verify(signature: AwsSignature, request: SignedRequest, secret: str, now_s: float) -> None:
    """Raise AwsError unless the signature is correct, is recent, and covers the required headers."""
    values_by_header: dict[str, list[bytes]] = {}
    for name, value in request.headers:
        values_by_header.setdefault(name.decode("latin-1"), []).append(b" ".join(value.split()))
    signed_headers = signature.signed_headers.split(";")
    required_headers = {"host", "x-amz-date", *({"x-amz-target"} & values_by_header.keys())}
    if not required_headers <= set(signed_headers) <= values_by_header.keys() or len(
        set(signed_headers)
    ) < len(signed_headers):
        error_message = f"SignedHeaders must name {', '.join(sorted(required_headers))}, and only headers that are sent."
        raise AwsError("IncompleteSignature", error_message)
    request_time = values_by_header["x-amz-date"][0].decode("latin-1")
    _check_request_time(request_time, signature.date, now_s)
    canonical_request = (
        request.method.encode(),
        quote(request.path, safe="/~").encode(),
        _canonical_query(request.query).encode(),
        b"".join(
            name.encode("latin-1") + b":" + b",".join(values_by_header[name]) + b"\n"
            for name in signed_headers
        ),
        signature.signed_headers.encode("latin-1"),
        sha256(request.body).hexdigest().encode(),
    )
    credential_scope = signature.date, signature.region, signature.service, "aws4_request"
    string_to_sign = "\n".join(
        (
            _ALGORITHM,
            request_time,
            "/".join(credential_scope),
            sha256(b"\n".join(canonical_request)).hexdigest(),
        )
    )
    digest = f"AWS4{secret}".encode()
    for part in (*credential_scope, string_to_sign):
        digest = hmac.digest(digest, part.encode(), "sha256")
    if not hmac.compare_digest(digest.hex(), signature.digest):
        raise AwsError(
            "SignatureDoesNotMatch",
            "The signature is wrong. The secret access key is the whole API key, slk_ID_SECRET;"
            " a proxy must pass the header Host on unchanged.",
        )


def _check_request_time(request_time: str, credential_date: str, now_s: float) -> None:
    try:
        signed_s = datetime.strptime(request_time, "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC).timestamp()
    except ValueError:
        raise AwsError("IncompleteSignature", "X-Amz-Date must be YYYYMMDDTHHMMSSZ.") from None
    if abs(now_s - signed_s) > CLOCK_SKEW_S_MAX or not request_time.startswith(credential_date):
        now_text = datetime.fromtimestamp(now_s, UTC).strftime("%Y%m%dT%H%M%SZ")
        error_message = (
            f"The request was signed at {request_time} for {credential_date}, but it is now {now_text}."
            " The times may differ by at most 15 minutes."
        )
        raise AwsError("RequestExpired", error_message)


def _canonical_query(query: bytes) -> str:
    fields = (field.partition(b"=")[::2] for field in query.split(b"&") if field)
    encoded_fields = sorted(
        [quote(unquote_to_bytes(part.replace(b"+", b" ")), safe="~") for part in field]
        for field in fields
    )
    return "&".join(map("=".join, encoded_fields))
