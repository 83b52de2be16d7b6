"""Converts between the subjects and headers of NATS and the core's envelope.

docs/reference/message-properties.md has the mapping. Headers that do not map without loss are also
kept in the envelope's `original`, and NATS subscribers get those.
"""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import quote, unquote

from streamlog.messaging.session import EXACT, WORDS
from streamlog.model.messaging.envelope import OWN_HEADERS_MAX, TEXT_BYTES_MAX, Envelope
from streamlog.model.messaging.names import TOPIC_EXCHANGE, check_name
from streamlog.model.messaging.values import Table, as_text, to_bytes, to_text
from streamlog.protocols.messaging.headers import harmless_name
from streamlog.protocols.messaging.replies import TOPIC_REPLY, reply_target
from streamlog.protocols.nats.wire import NatsError

QUEUE_REPLY: Final = "$reply."
"""A subject with this prefix stands for the queue on which an AMQP client waits for replies."""
ORIGINAL: Final = b"nats:"
_PROPERTIES: Final = {"Content-Type": "content_type", "Correlation-Id": "correlation_id"}
_LITERAL_HASH: Final = "# "
"""Replaces the subject token `#`, which is a wildcard in the core. No real subject contains a space."""
_NOT_IN_SUBJECT: Final = re.compile(r"[ \t\r\n]|(?<![^.])(?![^.])")
"""Matches white space and empty tokens."""
_NOT_IN_NAME: Final = re.compile(r"[^\w!#$%&'*+.^`|~-]|^$", re.ASCII)


def key_of(subject: bytes) -> str:
    """Return the routing key of a subject."""
    if "#" not in (text := to_text(subject)):
        return text
    return ".".join(_LITERAL_HASH if each == "#" else each for each in text.split("."))


def subject_of(key: str) -> bytes:
    """Return a valid subject for any routing key."""
    if _LITERAL_HASH in key:
        key = ".".join("#" if each == _LITERAL_HASH else each for each in key.split("."))
    return _NOT_IN_SUBJECT.sub("_", key).encode(errors="replace")


def pattern_of(subject: bytes) -> tuple[str, str]:
    """Convert a subscription's subject to the core's match kind and binding key. Raises NatsError."""
    tokens = (key := key_of(subject)).split(".")
    if "" in tokens or ">" in tokens[:-1]:
        raise NatsError("Invalid Subject")
    if tokens[-1] == ">":
        return WORDS, key[:-1] + "*.#"
    return WORDS if "*" in tokens else EXACT, key


def envelope_of(subject: bytes, reply: bytes, headers: bytes, client_id: str = "") -> Envelope:
    """Return the envelope of a published message. Raises StreamlogError."""
    envelope = Envelope(TOPIC_EXCHANGE, key := key_of(subject), {"qos": 0})
    if key.startswith(QUEUE_REPLY):
        envelope.exchange, envelope.routing_key = "", unquote(key.removeprefix(QUEUE_REPLY))
    check_name("subject", envelope.routing_key)
    if reply:
        check_name("reply address", address := TOPIC_REPLY + key_of(reply))
        envelope.properties["reply_to"] = address
    if client_id:
        envelope.properties["client_id"] = client_id
    if headers:
        _map_headers(envelope, headers)
    return envelope


def _map_headers(envelope: Envelope, block: bytes) -> None:
    headers: Table = {}
    for line in block.split(b"\r\n", OWN_HEADERS_MAX + 1)[1:-1]:
        start, colon, value = line.partition(b":")
        name, value = start[:TEXT_BYTES_MAX].decode(errors="replace"), value.strip()
        if colon and name.title() in _PROPERTIES and len(value) <= TEXT_BYTES_MAX:
            envelope.properties[_PROPERTIES[name.title()]] = to_text(value)
        elif colon:
            headers[harmless_name(name, "nats")] = to_text(value)
    envelope.headers = headers or None
    if headers_of(envelope) != block:
        envelope.original = ORIGINAL + block


def headers_of(envelope: Envelope) -> bytes:
    """Return the encoded headers of a message of any protocol, which are empty if it has none."""
    if envelope.original.startswith(ORIGINAL):  # Like nats-server, this passes on any bytes.
        return envelope.original.removeprefix(ORIGINAL)
    properties = envelope.properties
    found = {name: properties[each] for name, each in _PROPERTIES.items() if each in properties}
    if not (found := found | (envelope.headers or {})):
        return b""
    lines = (
        f"{_NOT_IN_NAME.sub('_', name)}: {as_text(value)}".replace("\r", " ").replace("\n", " ")
        for name, value in found.items()
    )
    return "\r\n".join(("NATS/1.0", *lines, "\r\n")).encode(errors="replace")


def encode(envelope: Envelope, headers: bytes, body: bytes) -> tuple[bytes, bytes]:
    """Return the parts of a MSG or an HMSG before and after the subscription's id."""
    subject, reply = subject_of(envelope.routing_key), b""
    if address := envelope.properties.get("reply_to"):
        exchange, key = reply_target(address)
        if not exchange:
            key = QUEUE_REPLY + quote(to_bytes(key)).replace(".", "%2E")
        reply = b" " + subject_of(key)
    if not headers:
        return b"MSG %b " % subject, b"%b %d\r\n%b\r\n" % (reply, len(body), body)
    sizes = b"%d %d" % (len(headers), len(headers) + len(body))
    return b"HMSG %b " % subject, b"%b %b\r\n%b%b\r\n" % (reply, sizes, headers, body)
