"""This target fuzzes the peer protocol: both ends of a connection, its messages, and the Hello."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import pairwise
from random import Random
from typing import Any, Final

from jepsen_like.fuzz.mutations import mutate_bytes, mutate_fields, mutate_message
from jepsen_like.fuzz.runner import Check
from replication.pieces import join_pieces
from replication.ports import CallFailed, ServerStream, StatusCode
from replication.transport import handshake, wire
from replication.transport.identity import NodeIdentity
from replication.types import DirectoryId, NodeId
from replication.v1 import peer_service_mapping as mapping
from replication.v1 import peer_service_pb2 as pb
from streamlog.adapters.peers import frames as peer_frames
from streamlog.adapters.peers.client_connection import ClientConnection
from streamlog.adapters.peers.frames import FrameType, encode_frame_header
from streamlog.adapters.peers.protocol import PeerConnection
from streamlog.adapters.peers.server import PeerPortListener, ServerConnection
from streamlog.adapters.peers.trust import PeerTrust
from streamlog.adapters.tls.certificates import NodeCertificates
from streamlog.model.settings.node import NodeConfig

_METHOD: Final = "/replication.v1.PeerService/Control"
_MESSAGE_BYTES_MAX: Final = 10_000
_HERE, _PEER = (NodeIdentity(NodeId(n), DirectoryId(n), cluster_id=9, boot_id=n) for n in (1, 2))


def prepare() -> Check:
    """Return the check. One listener takes all connections, so a leaked connection is noticed."""

    async def within_loop() -> Check:
        return partial(_connection, asyncio.get_running_loop(), _Ends())

    checks = [asyncio.new_event_loop().run_until_complete(within_loop()), _message, _hello]
    return lambda rng: rng.choices(checks, (2, 2, 1))[0](rng)


class _Transport(asyncio.Transport):
    """This transport discards everything that is written to it."""

    closing = False

    def close(self) -> None:
        self.closing = True

    abort = close

    def is_closing(self) -> bool:
        return self.closing

    def get_write_buffer_size(self) -> int:
        return 0

    def _ignore(self, *_: Any, **__: Any) -> None:
        pass

    write = set_write_buffer_limits = pause_reading = resume_reading = _ignore


class _Ends:
    """This class creates peer connections, and reads them as their users do."""

    def __init__(self) -> None:
        trust = PeerTrust(NodeCertificates(NodeConfig()), required=False)
        self._listener = PeerPortListener(
            {_METHOD: self._read}, {}, _MESSAGE_BYTES_MAX, trust, 1_000
        )
        self._listener.listener_id = 1
        self._socket = socket.socket()  # Takes the options; it is never connected.
        self._received: list[bytes] = []

    async def _read(self, stream: ServerStream | PeerConnection) -> None:
        with suppress(CallFailed):
            while (message := await stream.receive()) is not None:
                self._received.append(message)

    async def feed(self, end: str, chunks: Sequence[bytes]) -> list[bytes]:
        """Feed the chunks to a "server" or "client" connection, and return the decoded messages."""
        self._received = []
        transport = _Transport({"socket": self._socket, "peername": ("127.0.0.1", 1)})
        connection = (
            ServerConnection(self._listener, tls=None)
            if end == "server"
            else ClientConnection("node:1", 1, _METHOD, _MESSAGE_BYTES_MAX)
        )
        connection.connection_made(transport)
        for chunk in chunks:
            if not transport.closing:
                connection.data_received(chunk)
        await asyncio.sleep(0)
        connection.connection_lost(None)
        await self._read(connection)
        return self._received


def _connection(loop: asyncio.AbstractEventLoop, ends: _Ends, rng: Random) -> str:
    """Check that the same messages arrive however the bytes are split into chunks."""
    end = rng.choice(("server", "client"))
    sent = [rng.randbytes(rng.choice((0, 1, 20, 20, _MESSAGE_BYTES_MAX))) for _ in range(3)]
    parts = [
        part for each in sent for part in (encode_frame_header(FrameType.MESSAGE, len(each)), each)
    ]
    if end == "server":
        preface = peer_frames.encode_client_preface(1, _METHOD)
        parts = [preface, *parts, encode_frame_header(FrameType.HALF_CLOSE, 0)]
    else:
        status = rng.choice((None, CallFailed(StatusCode.ABORTED, "é" * 4, b"details")))
        parts = [peer_frames.SERVER_PREFACE, *parts, peer_frames.encode_end_frame(status)]
    sound, at = b"".join(parts), rng.randrange(len(parts))
    parts[at] = mutate_bytes(rng, parts[at]) if rng.random() < 0.8 else parts[-1] + parts[at]
    data = b"".join(parts)
    cuts = sorted({0, len(data), *(rng.randint(0, len(data)) for _ in range(rng.randrange(40)))})
    whole = loop.run_until_complete(ends.feed(end, [data]))
    pieces = loop.run_until_complete(ends.feed(end, [data[a:b] for a, b in pairwise(cuts)]))
    assert whole == pieces, (data, cuts)
    assert data != sound or whole == sent, data
    assert all(len(message) <= _MESSAGE_BYTES_MAX for message in whole), data
    return f"{end} messages {'accepted' if whole else 'refused'}"


def _control_request(data: bytes) -> tuple[object, bytes]:
    request, again = wire.parse(pb.ControlRequest(), data), pb.ControlRequest()
    messages: list[Any] = wire.read_control_request(request)
    for each in messages:
        wire.add_to_control_request(again, *each)
    news = [mapping.announcement_from_proto(each) for each in request.announcements]
    again.announcements.extend(map(mapping.announcement_to_proto, news))
    heartbeat = mapping.heartbeat_from_proto(request.heartbeat)
    mapping.heartbeat_to_proto(heartbeat, again.heartbeat)
    return (messages, news, heartbeat), again.SerializeToString()


def _control_response(data: bytes) -> tuple[object, bytes]:
    response, again = wire.parse(pb.ControlResponse(), data), pb.ControlResponse()
    messages: list[Any] = wire.read_control_reply(response)
    for each in messages:
        wire.add_control_reply(again, *each)
    answer = mapping.heartbeat_answer_from_proto(response.heartbeat)
    mapping.heartbeat_answer_to_proto(answer, again.heartbeat)
    return (messages, answer), again.SerializeToString()


def _append_request(data: bytes) -> tuple[object, bytes]:
    appends = wire.read_append_request(data)
    return appends, join_pieces(wire.encode_append_request(appends))


def _append_response(data: bytes) -> tuple[object, bytes]:
    response, again = wire.parse(pb.AppendResponse(), data), pb.AppendResponse()
    messages = [wire.read_append_reply(each) for each in response.responses]
    for each in messages:
        wire.add_append_reply(again, *each)
    return messages, again.SerializeToString()


_RECODERS: Final[Sequence[tuple[Any, Callable[[bytes], tuple[object, bytes]]]]] = (
    (pb.ControlRequest, _control_request),
    (pb.ControlResponse, _control_response),
    (pb.AppendRequest, _append_request),
    (pb.AppendResponse, _append_response),
    (
        pb.BulkRequest,
        lambda data: (it := wire.read_bulk_request(data), wire.encode_bulk_request(it)),
    ),
    (
        pb.BulkResponse,
        lambda data: (it := wire.read_bulk_response(data), wire.encode_bulk_response(it)),
    ),
)
"""Each message type, with a function that returns its decoded meaning and its re-encoded bytes."""


def _message(rng: Random) -> str:
    kind, recode = rng.choice(_RECODERS)
    sample = kind()
    for _ in range(4):
        mutate_fields(rng, sample)
    data = mutate_message(rng, sample)
    try:
        meaning, again = recode(data)
    except wire.ProtocolError:
        return "message refused"
    assert recode(again)[0] == meaning, data
    return "message accepted"


def _hello(rng: Random) -> str:
    try:
        hello = wire.parse(pb.Hello(), mutate_message(rng, handshake.build_hello(_PEER)))
    except wire.ProtocolError:
        return "hello refused"
    handshake.membership_claim_in(hello, _HERE)
    if (
        handshake.handshake_refusal_reason(hello, _HERE, _PEER.node_id, (_PEER.directory_id,))
        is not None
    ):
        return "hello refused"
    assert (hello.node_id, hello.directory_id_high, hello.directory_id_low) == (2, 0, 2), hello
    assert (hello.cluster_id_high, hello.cluster_id_low) in {(0, 0), (0, 9)}, hello
    return "hello accepted"
