"""Executes metadata commands, such as creating a topic, while this node is the metadata leader.

The commands come from this node, or are forwarded by other nodes.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Final

from replication.group import GroupHost
from replication.ports import IncomingCall
from replication.raft.effects import Role
from replication.runtime.runtime import StateMachineRuntime
from replication.types import (
    METADATA_GROUP,
    Membership,
    NodeId,
    Position,
    Replica,
    join_128_bits,
)
from streamlog.cluster.calls import (
    decode_request,
    not_leader_error,
    to_call_failed,
    to_streamlog_error,
)
from streamlog.cluster.local_state import LocalStateFile
from streamlog.cluster.membership_rules import (
    DirectoryIdentity,
    check_caller_cluster,
    check_no_other_process,
)
from streamlog.cluster.metadata.checks import refuse_tiering_without_object_store
from streamlog.cluster.metadata.machine import ProducerIdBlock
from streamlog.cluster.metadata.nodes import RaiseClusterVersionResult
from streamlog.cluster.metadata.records import (
    AccessChanged,
    AddPartitions,
    AlterTopic,
    Command,
    CreateTopic,
    ReassignPartitions,
    Record,
    RegisterNode,
    RemoveNode,
    SetControllers,
    SetNodeCondition,
    SetReplicationFactor,
)
from streamlog.cluster.metadata.state import BootstrapRecord, MetadataState, Node, Topic
from streamlog.cluster.metadata.stored_topics import topic_from_proto
from streamlog.cluster.v1 import cluster_service_pb2 as pb
from streamlog.cluster.v1.metadata_mapping import (
    access_changed_from_proto,
    access_changed_to_proto,
    bootstrap_record_from_proto,
    bootstrap_record_to_proto,
    command_from_proto,
    node_from_proto,
    node_to_proto,
    topic_to_proto,
)
from streamlog.cluster.view import ClusterView
from streamlog.model.errors import Reason, StreamlogError

MetadataRuntime = StateMachineRuntime[MetadataState, Command, Record]

EXECUTE_TIMEOUT_MAX_MS: Final = 60_000
"""The longest that the metadata leader works on a forwarded command. The caller's own timeout is
usually shorter, and cancels the call.
"""


@dataclass(frozen=True, slots=True)
class CommandResult:
    """The result of a metadata command."""

    metadata_offset: Position
    bootstrap_record: BootstrapRecord
    topic: Topic | None = None
    node: Node | None = None
    first_producer_id: int = 0
    cluster_version: int = 0
    access_changed: AccessChanged | None = None


class CommandExecutor:
    """Runs metadata commands on this node's replica of the metadata, if that replica is the leader."""

    def __init__(
        self,
        identity: DirectoryIdentity,
        view: ClusterView,
        host: GroupHost,
        local: LocalStateFile,
        *,
        has_store: bool,
    ) -> None:
        self._has_object_store = has_store
        self._identity = identity
        self._view = view
        self._group_host = host
        self._local_state = local
        self._runtime: MetadataRuntime | None = None

    def attach_runtime(self, runtime: MetadataRuntime) -> None:
        """Set the state machine runtime that runs commands, once this node's metadata replica exists."""
        self._runtime = runtime

    @property
    def is_leader(self) -> bool:
        """Whether this node believes that it leads the metadata."""
        return self._runtime is not None and self._runtime.group.role is Role.LEADER

    async def execute(self, command: Command, timeout_ms: float) -> CommandResult:
        """Validate a metadata command on this node, the leader, and commit the resulting records.

        Raises StreamlogError: NOT_LEADER with the leader's address, the reason why the command is
        invalid, or METADATA_OUTCOME_UNKNOWN.
        """
        runtime = self._runtime
        bootstrap_record = self._local_state.state.bootstrap_record
        if runtime is None or bootstrap_record is None or not self.is_leader:
            raise self._not_leader_error()
        if isinstance(command, CreateTopic | AlterTopic) and not self._has_object_store:
            refuse_tiering_without_object_store(command.overrides, self._identity.node_id)
        match command:
            case RegisterNode():
                registered_node = self._view.node(command.node_id)
                if (
                    registered_node is not None
                    and registered_node.directory_id == command.directory_id
                ):
                    live_boot_id = self._group_host.boot_id_of(command.node_id)
                    check_no_other_process(command.node_id, command.boot_id, live_boot_id)
            case CreateTopic() | AddPartitions():
                command = replace(command, avoided_nodes=self._dead_nodes())
            case SetNodeCondition():
                members = runtime.group.membership
                command = replace(
                    command,
                    dead_nodes=self._dead_nodes(),
                    voters=_node_ids_of(members.voters),
                    old_voters=_node_ids_of(members.old_voters),
                    lost_voters=self._controllers_with_lost_replica(members),
                )
            case RemoveNode():
                members = runtime.group.membership
                command = replace(
                    command, voters=_node_ids_of((*members.voters, *members.old_voters))
                )
            case SetControllers() | ReassignPartitions() | SetReplicationFactor():
                command = replace(command, dead_nodes=self._dead_nodes())
        try:
            response = await runtime.execute(command, timeout_ms)
        except Exception as error:
            raise to_streamlog_error(error, self._view) from error
        result = CommandResult(runtime.applied, bootstrap_record)
        match response:
            case Topic():
                return replace(result, topic=response)
            case Node():
                return replace(result, node=response)
            case ProducerIdBlock():
                return replace(result, first_producer_id=response.first)
            case RaiseClusterVersionResult():
                return replace(result, cluster_version=response.version)
            case AccessChanged():
                return replace(result, access_changed=response)
            case _:
                return result

    def _dead_nodes(self) -> tuple[NodeId, ...]:
        """Return the registered nodes that appear dead to this node, the metadata leader."""
        state = self._view.state
        return () if state is None else state.dead_nodes(self._group_host.live_nodes())

    def _controllers_with_lost_replica(self, members: Membership) -> tuple[NodeId, ...]:
        """Return the controllers whose voting metadata replica was lost, and awaits its replacement."""
        return _node_ids_of(
            replica
            for replica in (*members.voters, *members.old_voters)
            if (node := self._view.node(replica.node_id)) is not None
            and node.metadata_replica_id != replica.replica_id
        )

    def _not_leader_error(self) -> StreamlogError:
        known_leader = self._group_host.leader_of(METADATA_GROUP)
        leader_id = (
            None
            if known_leader is None or known_leader.node_id == self._identity.node_id
            else known_leader.node_id
        )
        address = None if leader_id is None else self._view.address_of(leader_id)
        return not_leader_error(
            leader_id, address, f"node {self._identity.node_id} is not the metadata leader"
        )

    async def serve_execute(self, _: IncomingCall, request_bytes: bytes) -> bytes:
        """Execute a metadata command that another node has forwarded here. Raises CallFailed."""
        request = decode_request(pb.ExecuteRequest, request_bytes)
        try:
            if not self.is_leader:
                raise self._not_leader_error()  # Only the leader checks the caller's cluster.
            caller_cluster_id = join_128_bits(request.cluster_id_high, request.cluster_id_low)
            check_caller_cluster(caller_cluster_id, self._view.cluster_id)
            command = command_from_proto(request.command)
            if command is None:
                raise StreamlogError(
                    Reason.UNSUPPORTED_VERSION, "the metadata leader does not know this command"
                )
            return encode_command_result(await self.execute(command, EXECUTE_TIMEOUT_MAX_MS))
        except StreamlogError as error:
            raise to_call_failed(error) from error


def _node_ids_of(replicas: Iterable[Replica]) -> tuple[NodeId, ...]:
    """Return the distinct node ids of the replicas in ascending order."""
    return tuple(sorted(dict.fromkeys(replica.node_id for replica in replicas)))


def encode_command_result(result: CommandResult) -> bytes:
    """Serialize a result as an ExecuteResponse."""
    response = pb.ExecuteResponse(
        metadata_offset=result.metadata_offset,
        first_producer_id=result.first_producer_id,
        cluster_version=result.cluster_version,
        bootstrap_record=bootstrap_record_to_proto(result.bootstrap_record),
    )
    if result.topic is not None:
        response.topic.CopyFrom(topic_to_proto(result.topic))
    if result.node is not None:
        response.node.CopyFrom(node_to_proto(result.node))
    if result.access_changed is not None:
        access_changed_to_proto(result.access_changed, response.access_changed)
    return response.SerializeToString()


def decode_command_result(response_bytes: bytes) -> CommandResult:
    """Parse an ExecuteResponse. Raises DecodeError."""
    message = pb.ExecuteResponse.FromString(response_bytes)
    bootstrap_record = bootstrap_record_from_proto(message.bootstrap_record)
    return CommandResult(
        Position(message.metadata_offset),
        bootstrap_record,
        topic_from_proto(message.topic) if message.HasField("topic") else None,
        node_from_proto(message.node) if message.HasField("node") else None,
        message.first_producer_id,
        message.cluster_version,
        access_changed_from_proto(message.access_changed)
        if message.HasField("access_changed")
        else None,
    )
