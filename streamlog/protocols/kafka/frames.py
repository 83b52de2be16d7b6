"""Decodes request headers and encodes response headers. On TCP, an int32 length precedes a frame.

| request | response |
|---|---|
| int16 key, int16 version, int32 correlation id | int32 correlation id |
| client id: int16 length (-1: none), UTF-8 | |
| in flexible versions: tagged fields | the same, but never for ApiVersions |
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from typing import Final

from replication.pieces import Pieces, join_small_parts
from streamlog.protocols.kafka.codec import KafkaMessageReader, Malformed, Message, encode_parts
from streamlog.protocols.kafka.messages.api_versions import ApiVersionsRequest
from streamlog.protocols.kafka.messages.fetch import FetchRequest
from streamlog.protocols.kafka.messages.produce import ProduceRequest
from streamlog.protocols.kafka.messages.sasl_authenticate import SaslAuthenticateResponse

CLIENT_ID_BYTES_MAX: Final = 255
"""The most bytes of a Kafka request's client id that are kept. A longer client id is truncated."""
PRODUCE_START_BYTES: Final = 33 << 10
"""How much of a Produce frame `peek_acks_and_timeout` needs, even with the longest client id."""
_HEADER: Final = struct.Struct(">hhih")
_ACKS_AND_TIMEOUT: Final = struct.Struct(">hi")
_TRANSACTIONAL_ID_SINCE: Final = 3


@dataclass(slots=True)
class KafkaRequestFrame:
    """A decoded request with its header."""

    version: int
    correlation_id: int
    client_id: str
    body: Message
    element_count: int

    @classmethod
    def decode(cls, request_class: type[Message], data: bytes) -> KafkaRequestFrame:
        """Decode a request's header and body. Raises Malformed.

        An unsupported version counts as malformed, except for ApiVersions, which must be answered in any
        version (KIP-511).
        """
        reader = KafkaMessageReader(data, _HEADER.size)
        if len(data) < _HEADER.size:
            raise reader.truncated_data_error(_HEADER.size)
        _, version, correlation_id, client_id_size = _HEADER.unpack_from(data)
        client_id = reader.read_bytes(max(client_id_size, 0))[:CLIENT_ID_BYTES_MAX].decode(
            errors="replace"
        )
        if version not in request_class.VERSIONS:
            if request_class is ApiVersionsRequest:
                return cls(version, correlation_id, client_id, request_class(), 0)
            raise Malformed(
                f"version {version}; {request_class.VERSIONS[0]} to {request_class.VERSIONS[-1]} are served"
            )
        if version in request_class.FLEXIBLE:
            reader.skip_tagged_fields()
        reader.shares_large_blobs = request_class is ProduceRequest
        body = reader.read_message(request_class, version)
        return cls(version, correlation_id, client_id, body, reader.element_count)

    def encode_response(self, response: Message) -> bytes | Pieces | None:
        """Encode the response to this request, with the request's version and correlation id.

        Only a response to Fetch may come in pieces, which leaves its records uncopied.
        """
        version = self.version if self.version in response.VERSIONS else 0
        has_tags = version in response.FLEXIBLE and response.KEY != ApiVersionsRequest.KEY
        header = self.correlation_id.to_bytes(4, signed=True)
        if has_tags:
            header += b"\0"  # There are no tagged fields.
        parts = encode_parts(response, version, header)
        return join_small_parts(parts) if response.KEY == FetchRequest.KEY else b"".join(parts)


def peek_acks_and_timeout(frame_prefix: bytes) -> tuple[int, int]:
    """Read `acks` and `timeout_ms` from a Produce request's first bytes, without decoding the rest.

    Return (-1, 0) if the bytes are too short or malformed.
    """
    reader = KafkaMessageReader(frame_prefix)
    try:
        _, version, _, client_id_size = _HEADER.unpack(reader.read_bytes(_HEADER.size))
        reader.read_bytes(max(client_id_size, 0))
        if version in ProduceRequest.FLEXIBLE:
            reader.skip_tagged_fields()
            transactional_id_size = reader.read_varint() - 1
        elif version < _TRANSACTIONAL_ID_SINCE:
            transactional_id_size = 0
        else:
            transactional_id_size = int.from_bytes(reader.read_bytes(2), signed=True)
        reader.read_bytes(max(transactional_id_size, 0))  # The transactional id.
        acks, timeout_ms = _ACKS_AND_TIMEOUT.unpack(reader.read_bytes(_ACKS_AND_TIMEOUT.size))
    except Malformed:
        return -1, 0
    return acks, timeout_ms


class BareSaslTokenFrame(KafkaRequestFrame):
    """A raw SASL token without a Kafka request header.

    After version 0 of SaslHandshake, the client and the node exchange such tokens instead of
    SaslAuthenticate messages.
    """

    __slots__ = ()

    def encode_response(self, response: Message) -> bytes | Pieces | None:
        """Return the node's next SASL token, or None if the login failed.

        Raw tokens cannot carry an error, so the client only sees its connection close.
        """
        assert isinstance(response, SaslAuthenticateResponse)
        return None if response.error_code else response.auth_bytes
