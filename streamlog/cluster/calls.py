"""Makes calls between the cluster layers of two nodes, and transports their errors.

A refusal is sent as google.rpc.Status details and arrives as the same StreamlogError. A call that
fails without details arrives as CallFailed, and its outcome is unknown.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, TypeVar

from google.protobuf.message import DecodeError, Message

from replication.errors import (
    CommitTimedOut,
    DiskFull,
    LeadershipLost,
    NotLeader,
    Overloaded,
    StateMachineFailed,
    StorageFailed,
)
from replication.ports import CallFailed, Network, NetworkChannel, StatusCode
from streamlog.cluster.view import ClusterView
from streamlog.model import status_details
from streamlog.model.errors import Reason, StreamlogError

SERVICE: Final = "streamlog.cluster.v1.ClusterService"
CHANNELS_MAX: Final = 256

MessageT = TypeVar("MessageT", bound=Message)


class PeerChannels:
    """Caches channels to other nodes by address. Each is created at its first use.

    Invariant: at most CHANNELS_MAX are open. The oldest is closed to make room for a new one.
    """

    def __init__(self, network: Network, service: str = SERVICE) -> None:
        self._network = network
        self._service = service
        self._channels: dict[tuple[str, int | None], NetworkChannel] = {}

    async def call(
        self,
        address: str,
        method: str,
        request: bytes,
        timeout_ms: float,
        node_id: int | None = None,
    ) -> bytes:
        """Call an RPC method on the node at `address`. Raises StreamlogError or CallFailed.

        If `node_id` is given, the node at that address must have this id.
        """
        channel = self._channels.get((address, node_id))
        if channel is None:
            if len(self._channels) >= CHANNELS_MAX:
                await self._channels.pop(next(iter(self._channels))).close()
            channel = self._network.connect(address, node_id)
            self._channels[address, node_id] = channel
        try:
            return await channel.unary(f"/{self._service}/{method}", request, timeout_ms)
        except CallFailed as call_error:
            refusal = decode_remote_error(call_error)
            if refusal is None:
                raise
            raise refusal from call_error

    async def close(self) -> None:
        """Close all channels, which ends their calls."""
        channels = list(self._channels.values())
        self._channels = {}
        for channel in channels:
            await channel.close()


def decode_remote_error(call_error: CallFailed) -> StreamlogError | None:
    """Return the error that the other node raised, or None if the call failed in transit."""
    details = status_details.decode(call_error.details)
    if details is None or details.reason not in Reason.__members__:
        return None
    return StreamlogError(
        Reason[details.reason],
        details.message,
        details.metadata,
        retry_after_ms=details.retry_after_ms,
    )


def failure_reason_of(error: Exception) -> str:
    """Return why a call failed: its stable error reason if it has one, or its status name."""
    if not isinstance(error, CallFailed):
        return StatusCode.INTERNAL.name
    details = status_details.decode(error.details)
    return details.reason if details is not None and details.reason else error.code.name


def to_call_failed(error: StreamlogError) -> CallFailed:
    """Convert a StreamlogError to the CallFailed that an RPC handler raises to send it to the caller."""
    return CallFailed(
        StatusCode(error.reason.info.code),
        error.message,
        status_details.encode(error.reason, error.message, error.metadata, error.retry_after_ms),
    )


def decode_request(message_type: type[MessageT], request: bytes) -> MessageT:
    """Parse the request of a call. Raises CallFailed if it is malformed."""
    try:
        return message_type.FromString(request)
    except DecodeError as error:
        error_message = f"the request is not a valid {message_type.DESCRIPTOR.name}"
        raise to_call_failed(StreamlogError(Reason.MALFORMED_MESSAGE, error_message)) from error


def not_leader_error(
    leader_node_id: int | None, address: str | None, detail: str
) -> StreamlogError:
    """Return the NOT_LEADER error with which a node other than the metadata leader refuses a command."""
    metadata: Mapping[str, str] = {
        "leader_node_id": str(leader_node_id or 0),
        "leader_address": address or "",
    }
    return StreamlogError(Reason.NOT_LEADER, detail, metadata)


def to_streamlog_error(error: Exception, view: ClusterView) -> StreamlogError:
    """Convert a replication error from a metadata command to the StreamlogError that the caller gets."""
    match error:
        case StreamlogError():
            return error
        case NotLeader():
            address = None if error.leader is None else view.address_of(error.leader)
            return not_leader_error(error.leader, address, str(error))
        case LeadershipLost() | CommitTimedOut():
            return StreamlogError(Reason.METADATA_OUTCOME_UNKNOWN, str(error))
        case Overloaded():
            return StreamlogError(Reason.OVERLOADED, str(error))
        case DiskFull():
            return StreamlogError(Reason.DISK_FULL, str(error))
        case StorageFailed():
            return StreamlogError(Reason.STORAGE_FAILED, str(error))
        case StateMachineFailed():
            return StreamlogError(Reason.METADATA_UNAVAILABLE, str(error))
        case _:
            return StreamlogError(Reason.INTERNAL_ERROR, f"{type(error).__name__}: {error}")
