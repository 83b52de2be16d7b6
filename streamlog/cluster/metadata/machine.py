"""The metadata state machine on Raft group 0. It turns commands into records and applies them.

| command | record | refused with |
|---|---|---|
| RegisterNode | NodeRegistered | CLUSTER_MISMATCH, NODE_ID_TAKEN, UNSUPPORTED_VERSION, INVALID_REQUEST |
| SetNodeCondition | NodeConditionSet | UNKNOWN_NODE, MAJORITY_AT_RISK, INVALID_* |
| RemoveNode | NodeRemoved | UNKNOWN_NODE, NODE_IN_USE |
| SetControllers | ControllersSet | UNKNOWN_NODE, MAJORITY_AT_RISK, INVALID_REQUEST |
| RaiseClusterVersion | ClusterVersionRaised | INVALID_REQUEST |
| CreateTopic | TopicCreated | TOPIC_EXISTS, INVALID_* |
| AlterTopic | TopicConfigured | UNKNOWN_TOPIC, INVALID_CONFIG |
| AddPartitions | PartitionsAdded | UNKNOWN_TOPIC, INVALID_PARTITION_COUNT |
| DeleteTopic | TopicDeleted | UNKNOWN_TOPIC |
| ReassignPartitions, SetReplicationFactor, RenewReplica | PartitionsReassigned | UNKNOWN_*, MAJORITY_AT_RISK, INVALID_* |
| SettlePartitions | PartitionsSettled | |
| AllocateProducerIds | ProducerIdsAllocated | INVALID_REQUEST |
| AlterAccess | AccessChanged | UNKNOWN_ACCESS_ENTRY, USER_EXISTS, UNSUPPORTED_VERSION, INVALID_REQUEST |

`nodes`, `topics`, `moves` and `access` decide the commands, and `replay` applies the records.

A repeated request (`request_id`) is answered without being executed again.
A command that would change nothing, or that only validates, produces no record (`access` has an
exception). The response to a command about a node or topic is that node or topic afterwards.

Invariant: `replay` is total. It accepts any record that `decide` ever produced, in any state.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import assert_never

from replication.runtime.machine import CommandDecision, StateMachine
from replication.types import Position
from streamlog.cluster.metadata import (
    access,
    codec,
    moves,
    nodes,
    topics,
)
from streamlog.cluster.metadata.checks import PRODUCER_ID_MAX, PRODUCER_IDS_PER_BLOCK_MAX
from streamlog.cluster.metadata.records import (
    AddPartitions,
    AllocateProducerIds,
    AlterAccess,
    AlterTopic,
    Command,
    CreateTopic,
    DeleteTopic,
    ProducerIdsAllocated,
    RaiseClusterVersion,
    ReassignPartitions,
    Record,
    RegisterNode,
    RemoveNode,
    RenewReplica,
    SetControllers,
    SetNodeCondition,
    SetReplicationFactor,
    SettlePartitions,
)
from streamlog.cluster.metadata.replay import replay, replay_all
from streamlog.cluster.metadata.state import BootstrapRecord, MetadataState, initial_state
from streamlog.model.errors import Reason, StreamlogError


@dataclass(frozen=True, slots=True)
class ProducerIdBlock:
    """A block of producer ids, [first, first + count), that belongs to the requesting node."""

    first: int
    count: int


class MetadataMachine(StateMachine[MetadataState, Command, Record]):
    """The replicated state machine of the cluster metadata. It turns commands into records to apply."""

    def __init__(self, bootstrap_record: BootstrapRecord) -> None:
        self._bootstrap_record = bootstrap_record

    def initial(self) -> MetadataState:
        return initial_state(self._bootstrap_record)

    def encode(self, record: Record) -> bytes:
        return codec.encode_record(record)

    def decode(self, record_bytes: bytes) -> Record:
        return codec.decode_record(record_bytes)

    def snapshot(self, state: MetadataState) -> bytes:
        return codec.encode_snapshot(state)

    def restore(self, data: bytes) -> MetadataState:
        state = codec.decode_snapshot(data)
        if state.bootstrap_record != self._bootstrap_record:
            raise ValueError(
                f"the snapshot is of cluster {state.bootstrap_record.cluster_id:032x}, this node belongs"
                f" to {self._bootstrap_record.cluster_id:032x}"
            )
        return state

    def decide(self, state: MetadataState, command: Command) -> CommandDecision[Record]:
        match command:
            case RegisterNode():
                return nodes.register_node(state, command)
            case SetNodeCondition():
                return nodes.set_node_condition(state, command)
            case RemoveNode():
                return nodes.remove_node(state, command)
            case SetControllers():
                return nodes.set_controllers(state, command)
            case RaiseClusterVersion():
                return nodes.raise_cluster_version(state, command)
            case CreateTopic():
                return topics.create_topic(state, command)
            case AlterTopic():
                return topics.alter_topic(state, command)
            case AddPartitions():
                return topics.add_partitions(state, command)
            case DeleteTopic():
                return topics.delete_topic(state, command)
            case ReassignPartitions():
                return moves.reassign_partitions(state, command)
            case SetReplicationFactor():
                return moves.set_replication_factor(state, command)
            case RenewReplica():
                return moves.renew_replica(state, command)
            case SettlePartitions():
                return moves.settle_partitions(state, command)
            case AllocateProducerIds():
                return _allocate_producer_ids(state, command)
            case AlterAccess():
                return access.alter_access(state, command)
            case _:
                assert_never(command)

    def replay(self, state: MetadataState, record: Record, offset: Position) -> MetadataState:
        return replay(state, record, offset)

    def replay_all(
        self, state: MetadataState, records: Sequence[tuple[Position, Record]]
    ) -> MetadataState:
        return replay_all(state, records)


def _allocate_producer_ids(
    state: MetadataState, command: AllocateProducerIds
) -> CommandDecision[Record]:
    first_producer_id = state.next_producer_id
    block_size = command.count
    if (
        not 1 <= block_size <= PRODUCER_IDS_PER_BLOCK_MAX
        or first_producer_id + block_size > PRODUCER_ID_MAX
    ):
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"a block of {block_size} producer ids is out of range: 1 to {PRODUCER_IDS_PER_BLOCK_MAX}",
        )
    record = ProducerIdsAllocated(command.node_id, first_producer_id + block_size)
    return CommandDecision((record,), ProducerIdBlock(first_producer_id, block_size))
