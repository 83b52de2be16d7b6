"""Converts a NATS message's subject and headers to and from the protocol-neutral `Envelope`.

docs/reference/message-properties.md has the mapping. Headers that do not map without loss are also
kept unchanged in the envelope's `protocol_details`, and NATS subscribers get that copy.
"""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import quote, unquote

from streamlog.messaging.session import EXACT, WORDS
from streamlog.model.messaging.envelope import SEPARATE_HEADERS_MAX, TEXT_BYTES_MAX, Envelope
from streamlog.model.messaging.names import TOPIC_EXCHANGE, check_name
from streamlog.model.messaging.values import Table, header_text, to_bytes, to_text
from streamlog.protocols.messaging.headers import safe_header_name
from streamlog.protocols.messaging.replies import TOPIC_REPLY_PREFIX, parse_reply_address
from streamlog.protocols.nats.wire import NatsError

QUEUE_REPLY_PREFIX: Final = "$reply."
"""A subject with this prefix stands for the queue on which an AMQP client waits for replies."""
ORIGINAL_PREFIX: Final = b"nats:"
_PROPERTY_BY_HEADER: Final = {"Content-Type": "content_type", "Correlation-Id": "correlation_id"}
_LITERAL_HASH: Final = "# "
"""The escaped form of a literal `#` token of a NATS subject, for use in routing and binding keys.

A plain `#` would be a wildcard in a binding key. No real subject contains a space.
"""
_INVALID_IN_SUBJECT: Final = re.compile(r"[ \t\r\n]|(?<![^.])(?![^.])")
"""Matches white space and empty tokens."""
_INVALID_IN_HEADER_NAME: Final = re.compile(r"[^\w!#$%&'*+.^`|~-]|^$", re.ASCII)


def subject_to_key(subject: bytes) -> str:
    """Convert a NATS subject to a routing key. This escapes `#`, a wildcard in binding keys."""
    if "#" not in (text := to_text(subject)):
        return text
    return ".".join(_LITERAL_HASH if word == "#" else word for word in text.split("."))


def key_to_subject(key: str) -> bytes:
    """Convert a routing key to a NATS subject, with "_" for white space and for empty tokens."""
    if key.isprintable() and " " not in key and ".." not in f".{key}.":
        return key.encode()
    if _LITERAL_HASH in key:
        key = ".".join("#" if token == _LITERAL_HASH else token for token in key.split("."))
    return _INVALID_IN_SUBJECT.sub("_", key).encode(errors="replace")


def subject_to_pattern(subject: bytes) -> tuple[str, str]:
    """Convert a subscription's subject to a match type (EXACT or WORDS) and a binding key.

    The wildcard `>` becomes `*.#`. Raises NatsError for an invalid subject.
    """
    tokens = (key := subject_to_key(subject)).split(".")
    if "" in tokens or ">" in tokens[:-1]:
        raise NatsError("Invalid Subject")
    if tokens[-1] == ">":
        return WORDS, key[:-1] + "*.#"
    return WORDS if "*" in tokens else EXACT, key


def to_envelope(
    subject: bytes, reply_subject: bytes, headers: bytes, client_id: str = ""
) -> Envelope:
    """Convert a NATS message's subject, reply subject and headers to an `Envelope`.

    The envelope has a message's routing key and properties in a form that all protocols share.
    Raises StreamlogError.
    """
    envelope = Envelope(TOPIC_EXCHANGE, key := subject_to_key(subject), {"qos": 0})
    if key.startswith(QUEUE_REPLY_PREFIX):
        envelope.exchange, envelope.routing_key = "", unquote(key.removeprefix(QUEUE_REPLY_PREFIX))
    check_name("subject", envelope.routing_key)
    if reply_subject:
        check_name("reply address", address := TOPIC_REPLY_PREFIX + subject_to_key(reply_subject))
        envelope.properties["reply_to"] = address
    if client_id:
        envelope.properties["client_id"] = client_id
    if headers:
        _copy_headers_to_envelope(envelope, headers)
    return envelope


def _copy_headers_to_envelope(envelope: Envelope, header_block: bytes) -> None:
    headers: Table = {}
    for line in header_block.split(b"\r\n", SEPARATE_HEADERS_MAX + 1)[1:-1]:
        raw_name, colon, value = line.partition(b":")
        name = raw_name[:TEXT_BYTES_MAX].decode(errors="replace")
        value = value.strip()
        if colon and name.title() in _PROPERTY_BY_HEADER and len(value) <= TEXT_BYTES_MAX:
            envelope.properties[_PROPERTY_BY_HEADER[name.title()]] = to_text(value)
        elif colon:
            headers[safe_header_name(name, "nats")] = to_text(value)
    envelope.headers = headers or None
    if encode_headers(envelope) != header_block:
        envelope.protocol_details = ORIGINAL_PREFIX + header_block


def encode_headers(envelope: Envelope) -> bytes:
    """Encode a message's NATS header block, whichever protocol it was published with, or return b""."""
    if envelope.protocol_details.startswith(
        ORIGINAL_PREFIX
    ):  # Like nats-server, this passes on any bytes.
        return envelope.protocol_details.removeprefix(ORIGINAL_PREFIX)
    properties = envelope.properties
    headers = {
        name: properties[property_name]
        for name, property_name in _PROPERTY_BY_HEADER.items()
        if property_name in properties
    }
    if not (headers := headers | (envelope.headers or {})):
        return b""
    lines = (
        f"{_INVALID_IN_HEADER_NAME.sub('_', name)}: {header_text(value)}".replace(
            "\r", " "
        ).replace("\n", " ")
        for name, value in headers.items()
    )
    return "\r\n".join(("NATS/1.0", *lines, "\r\n")).encode(errors="replace")


def encode_msg_parts(envelope: Envelope, headers: bytes, body: bytes) -> tuple[bytes, bytes]:
    """Encode a MSG or HMSG as two parts, between which the caller inserts the subscription's id."""
    subject = key_to_subject(envelope.routing_key)
    reply_argument = b""
    if address := envelope.properties.get("reply_to"):
        exchange, key = parse_reply_address(address)
        if not exchange:
            key = QUEUE_REPLY_PREFIX + quote(to_bytes(key)).replace(".", "%2E")
        reply_argument = b" " + key_to_subject(key)
    if not headers:
        return b"MSG %b " % subject, b"%b %d\r\n%b\r\n" % (reply_argument, len(body), body)
    size_arguments = b"%d %d" % (len(headers), len(headers) + len(body))
    return b"HMSG %b " % subject, b"%b %b\r\n%b%b\r\n" % (
        reply_argument,
        size_arguments,
        headers,
        body,
    )
