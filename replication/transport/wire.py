"""Serializes and parses the messages of proto/replication/v1/peer_service.proto.

`peer_service_mapping` converts the fields, and this module adds the group id to each Raft message.
An AppendRequest is encoded by hand around its entries, so that large entries are sent without a
copy. A malformed message raises ProtocolError, which ends the stream that carried it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypeVar, assert_never

from google.protobuf.message import DecodeError
from google.protobuf.message import Message as ProtoMessage

from replication.errors import ReplicationError
from replication.pieces import Pieces, join_small_parts
from replication.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    LeadershipEcho,
    LeadershipProbe,
    Message,
    TimeoutNow,
    VoteRequest,
    VoteResponse,
)
from replication.transport.messages import InstallBegin, InstallChunk, InstallProgress
from replication.types import GroupId
from replication.v1 import peer_service_mapping as mapping
from replication.v1 import peer_service_pb2 as pb

T = TypeVar("T", bound=ProtoMessage)
ControlMessage = VoteRequest | TimeoutNow | LeadershipProbe
ControlReply = VoteResponse | LeadershipEcho
GroupAppend = tuple[GroupId, AppendEntries, bytes]
"""A group's id, the Raft fields of an AppendEntries, and the unchecked bytes of its entries."""

_ENTRIES_TAG = b"\x42"  # field 8 of AppendEntries, length-delimited
_APPENDS_TAG = b"\x12"  # field 2 of AppendRequest, length-delimited


class ProtocolError(ReplicationError):
    """A peer sent bytes that are not a valid message of this protocol."""


def parse(message: T, data: bytes) -> T:
    """Parse `data` into the empty `message`, and return it. Raises ProtocolError."""
    try:
        message.ParseFromString(data)
    except DecodeError as error:
        raise ProtocolError(f"malformed {message.DESCRIPTOR.full_name}: {error}") from error
    return message


def add_to_control_request(
    request: pb.ControlRequest, group_id: GroupId, message: ControlMessage
) -> None:
    """Add a VoteRequest, TimeoutNow or LeadershipProbe to a protobuf ControlRequest."""
    match message:
        case VoteRequest():
            mapping.vote_request_to_proto(message, request.vote_requests.add()).group_id = group_id
        case TimeoutNow():
            mapping.timeout_now_to_proto(message, request.timeout_nows.add()).group_id = group_id
        case LeadershipProbe():
            mapping.leadership_probe_to_proto(message, request.probes.add()).group_id = group_id
        case _:
            assert_never(message)


def read_control_request(request: pb.ControlRequest) -> list[tuple[GroupId, Message]]:
    """Return the Raft messages in a control request, each with its group id."""
    return [
        *(
            (GroupId(message.group_id), mapping.vote_request_from_proto(message))
            for message in request.vote_requests
        ),
        *(
            (GroupId(message.group_id), mapping.timeout_now_from_proto(message))
            for message in request.timeout_nows
        ),
        *(
            (GroupId(message.group_id), mapping.leadership_probe_from_proto(message))
            for message in request.probes
        ),
    ]


def add_control_reply(reply: pb.ControlResponse, group_id: GroupId, message: ControlReply) -> None:
    """Add a VoteResponse or a LeadershipEcho to a protobuf ControlResponse."""
    match message:
        case VoteResponse():
            mapping.vote_response_to_proto(message, reply.vote_responses.add()).group_id = group_id
        case LeadershipEcho():
            mapping.leadership_echo_to_proto(message, reply.echoes.add()).group_id = group_id
        case _:
            assert_never(message)


def read_control_reply(reply: pb.ControlResponse) -> list[tuple[GroupId, Message]]:
    """Return the Raft messages in a control response, each with its group id."""
    return [
        *(
            (GroupId(message.group_id), mapping.vote_response_from_proto(message))
            for message in reply.vote_responses
        ),
        *(
            (GroupId(message.group_id), mapping.leadership_echo_from_proto(message))
            for message in reply.echoes
        ),
    ]


def encode_append_request(appends: Sequence[GroupAppend]) -> bytes | Pieces:
    """Serialize an AppendRequest. Large frames become pieces of the result as they are."""
    parts: list[bytes] = []
    for group_id, message, frames in appends:
        append_proto = mapping.append_entries_to_proto(message)
        append_proto.group_id = group_id
        header = append_proto.SerializeToString()
        if not frames:
            parts += (_APPENDS_TAG, _encode_varint(len(header)), header)
            continue
        frames_length_varint = _encode_varint(len(frames))
        append_size_bytes = (
            len(header) + len(_ENTRIES_TAG) + len(frames_length_varint) + len(frames)
        )
        parts += (
            _APPENDS_TAG,
            _encode_varint(append_size_bytes),
            header,
            _ENTRIES_TAG,
            frames_length_varint,
            frames,
        )
    return join_small_parts(parts)


def _encode_varint(value: int) -> bytes:
    varint_bytes = bytearray()
    while value > 0x7F:
        varint_bytes.append(value & 0x7F | 0x80)
        value >>= 7
    varint_bytes.append(value)
    return bytes(varint_bytes)


def read_append_request(data: bytes) -> list[GroupAppend]:
    """Parse an AppendRequest into its appends. Raises ProtocolError."""
    return [
        (GroupId(append.group_id), mapping.append_entries_from_proto(append), append.entries)
        for append in parse(pb.AppendRequest(), data).appends
    ]


def add_append_reply(
    reply: pb.AppendResponse, group_id: GroupId, message: AppendEntriesResponse
) -> None:
    """Add one group's AppendEntriesResponse to the protobuf response of the append stream."""
    mapping.append_entries_response_to_proto(message, reply.responses.add()).group_id = group_id


def read_append_reply(
    response_proto: pb.AppendEntriesResponse,
) -> tuple[GroupId, AppendEntriesResponse]:
    """Return the group id and the message of one append response."""
    return GroupId(response_proto.group_id), mapping.append_entries_response_from_proto(
        response_proto
    )


def encode_bulk_request(message: InstallBegin | InstallChunk) -> bytes:
    """Serialize the first message or a chunk of a snapshot install, as a protobuf BulkRequest."""
    request = pb.BulkRequest()
    match message:
        case InstallBegin():
            mapping.install_begin_to_proto(message, request.begin)
        case InstallChunk():
            mapping.install_chunk_to_proto(message, request.chunk)
        case _:
            assert_never(message)
    return request.SerializeToString()


def read_bulk_request(data: bytes) -> InstallBegin | InstallChunk:
    """Parse a BulkRequest. Raises ProtocolError."""
    request = parse(pb.BulkRequest(), data)
    if request.HasField("begin"):
        return mapping.install_begin_from_proto(request.begin)
    if request.HasField("chunk"):
        return mapping.install_chunk_from_proto(request.chunk)
    raise ProtocolError("a BulkRequest with neither begin nor chunk")


def encode_bulk_response(progress: InstallProgress) -> bytes:
    """Serialize the receiver's progress as a BulkResponse."""
    response = pb.BulkResponse()
    mapping.install_progress_to_proto(progress, response.progress)
    return response.SerializeToString()


def read_bulk_response(data: bytes) -> InstallProgress:
    """Parse a BulkResponse. Raises ProtocolError."""
    return mapping.install_progress_from_proto(parse(pb.BulkResponse(), data).progress)
