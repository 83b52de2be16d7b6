"""Applies the committed records of the metadata log to a `MetadataState`.

Invariant: applying a record never fails. Any record that was ever decided is accepted in any state.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import assert_never, cast

from replication.interning import interned
from replication.types import NodeId, Position, Replica
from streamlog.cluster.metadata.records import (
    AccessChanged,
    ClusterVersionRaised,
    ControllersSet,
    NodeConditionSet,
    NodeRegistered,
    NodeRemoved,
    PartitionsAdded,
    PartitionsReassigned,
    PartitionsSettled,
    Placed,
    ProducerIdsAllocated,
    Reassignment,
    Record,
    TopicConfigured,
    TopicCreated,
    TopicDeleted,
    topics_changed_by,
)
from streamlog.cluster.metadata.state import (
    RECENT_REQUESTS_MAX,
    CreatedPartitions,
    MetadataState,
    Node,
    NodeCondition,
    Partition,
    Topic,
    adjust_node_loads,
    topic_config_from_overrides,
)


def was_request_executed(state: MetadataState, request_id: int) -> bool:
    """Return whether a request with this id was executed recently."""
    return request_id != 0 and request_id in state.recent_requests


def node_after_registration(state: MetadataState, record: NodeRegistered) -> Node:
    """Return the node as it is after this registration."""
    registered_node = state.nodes.get(record.node_id)
    return Node(
        record.node_id,
        record.address,
        record.rack,
        record.directory_id,
        record.boot_id,
        record.registered_at_ms,
        record.metadata_replica_id,
        record.node_id in state.controllers,
        registered_node.condition if registered_node else NodeCondition.ACTIVE,
        registered_node.replacement if registered_node else NodeId(0),
        record.supported_version,
        record.listeners,
        record.host,
    )


def _new_partitions(
    topic_id: int, placements: tuple[Placed, ...], first_partition_number: int, offset: Position
) -> tuple[Partition, ...]:
    return tuple(
        Partition(
            topic_id,
            partition_number,
            placement.group_id,
            interned(placement.replicas),
            (offset,) * len(placement.replicas),
            1 + max(replica.replica_id for replica in placement.replicas),
        )
        for partition_number, placement in enumerate(placements, start=first_partition_number)
    )


def new_topic(record: TopicCreated, offset: Position) -> Topic:
    """Return the topic that the record at `offset` creates."""
    return Topic(
        record.topic_id,
        record.name,
        _new_partitions(record.topic_id, record.partitions, 0, offset),
        topic_config_from_overrides(record.overrides),
        interned(record.overrides),
        1,
        record.request_id,
        record.user,
        interned(_count_partitions_for_creator((), record.user, len(record.partitions))),
        record.slot_bits,
    )


def topic_with_added_partitions(
    topic: Topic, placements: tuple[Placed, ...], offset: Position, user: str
) -> Topic:
    """Return a copy of the topic with the partitions in `placements` appended, and counted as made by `user`."""
    new_partitions = _new_partitions(topic.topic_id, placements, len(topic.partitions), offset)
    return replace(
        topic,
        partitions=topic.partitions + new_partitions,
        routing_epoch=topic.routing_epoch + 1,
        created_partitions=_count_partitions_for_creator(
            topic.created_partitions, user, len(new_partitions)
        ),
    )


def _count_partitions_for_creator(
    creator_counts: tuple[CreatedPartitions, ...], user: str, added_count: int
) -> tuple[CreatedPartitions, ...]:
    """Return the partition counts per creator, with `added_count` more partitions for `user`."""
    if not user:
        return creator_counts
    counts_by_user = {
        creator_count.user: creator_count.partition_count for creator_count in creator_counts
    }
    counts_by_user[user] = counts_by_user.get(user, 0) + added_count
    return tuple(
        CreatedPartitions(*user_and_count) for user_and_count in sorted(counts_by_user.items())
    )


def replay(state: MetadataState, record: Record, offset: Position) -> MetadataState:
    """Return the metadata that results from applying one record of the log to `state`."""
    return replay_all(state, [(offset, record)])


def replay_all(state: MetadataState, records: Sequence[tuple[Position, Record]]) -> MetadataState:
    """Return the metadata that results from applying several records to `state`.

    The dictionaries of topics are copied only once for all records.
    """
    if any(topics_changed_by(record) for _, record in records):
        state = replace(state, topics=dict(state.topics), topics_by_name=dict(state.topics_by_name))
    for offset, record in records:
        state = _apply_record(state, record, offset)
    return state


def _mutable_topic_tables(state: MetadataState) -> tuple[dict[int, Topic], dict[str, Topic]]:
    """Return the topics by id and by name. They may be changed, because `replay_all` copied them."""
    return cast("dict[int, Topic]", state.topics), cast("dict[str, Topic]", state.topics_by_name)


def _apply_record(state: MetadataState, record: Record, offset: Position) -> MetadataState:
    match record:
        case NodeRegistered():
            return _apply_node_registration(state, record)
        case TopicCreated():
            return _remember_request_id(
                _with_topic_stored(state, new_topic(record, offset)), record.request_id
            )
        case TopicConfigured():
            topic = state.topics.get(record.topic_id)
            if topic is None:
                return state
            config = topic_config_from_overrides(record.overrides)
            altered_topic = replace(topic, overrides=record.overrides, config=config)
            return _remember_request_id(_with_topic_stored(state, altered_topic), record.request_id)
        case PartitionsAdded():
            topic = state.topics.get(record.topic_id)
            if topic is None:
                return state
            grown_topic = topic_with_added_partitions(topic, record.partitions, offset, record.user)
            return _remember_request_id(_with_topic_stored(state, grown_topic), record.request_id)
        case TopicDeleted():
            return _remember_request_id(
                _apply_topic_deletion(state, record.topic_id), record.request_id
            )
        case ProducerIdsAllocated():
            next_producer_id = max(state.next_producer_id, record.next_producer_id)
            return replace(state, next_producer_id=next_producer_id)
        case NodeConditionSet():
            return _remember_request_id(_apply_node_condition(state, record), record.request_id)
        case NodeRemoved():
            return _remember_request_id(
                _apply_node_removal(state, record.node_id), record.request_id
            )
        case ControllersSet():
            return _remember_request_id(
                _apply_controller_change(state, record.node_ids), record.request_id
            )
        case ClusterVersionRaised():
            version = max(state.cluster_version, record.version)
            return _remember_request_id(replace(state, cluster_version=version), record.request_id)
        case PartitionsReassigned():
            for reassignment in record.reassignments:
                state = _apply_reassignment(state, reassignment, offset)
            return _remember_request_id(state, record.request_id)
        case PartitionsSettled():
            return _apply_finished_moves(state, record.partitions)
        case AccessChanged():
            return _remember_request_id(_apply_access_change(state, record), record.request_id)
        case _:
            assert_never(record)


def _remember_request_id(state: MetadataState, request_id: int) -> MetadataState:
    if request_id == 0:
        return state
    recent_request_ids = (*state.recent_requests, request_id)[-RECENT_REQUESTS_MAX:]
    return replace(state, recent_requests=recent_request_ids)


def _apply_access_change(state: MetadataState, record: AccessChanged) -> MetadataState:
    access_entries = dict(state.access)
    for entry in record.removed:
        access_entries.pop(entry.key, None)
    access_entries.update((entry.key, entry) for entry in record.added)
    return replace(state, access=access_entries, decoy_key=state.decoy_key or record.decoy_key)


# Nodes.


def _apply_node_registration(state: MetadataState, record: NodeRegistered) -> MetadataState:
    existing_node = state.nodes.get(record.node_id)
    node_id = record.node_id
    replica_ids_by_voter = {
        voter.node_id: voter.replica_id for voter in state.bootstrap_record.membership.voters
    }
    previous_replica_id = (
        replica_ids_by_voter.get(node_id)
        if existing_node is None
        else existing_node.metadata_replica_id
    )
    is_joining = existing_node is None and node_id not in state.controllers
    has_new_replica = (
        previous_replica_id is not None and previous_replica_id != record.metadata_replica_id
    )
    return replace(
        state,
        nodes={**state.nodes, record.node_id: node_after_registration(state, record)},
        next_metadata_replica_id=max(
            state.next_metadata_replica_id, record.metadata_replica_id + 1
        ),
        members_version=state.members_version + (is_joining or has_new_replica),
    )


def _apply_node_condition(state: MetadataState, record: NodeConditionSet) -> MetadataState:
    node = state.nodes.get(record.node_id)
    if node is None:
        return state
    updated_node = replace(node, condition=record.condition, replacement=record.replacement)
    return replace(state, nodes={**state.nodes, node.node_id: updated_node})


def _apply_node_removal(state: MetadataState, node_id: NodeId) -> MetadataState:
    if node_id not in state.nodes:
        return state
    return replace(
        state,
        nodes={key: node for key, node in state.nodes.items() if key != node_id},
        removed_nodes=state.removed_nodes | {node_id},
        members_version=state.members_version + 1,
    )


def _apply_controller_change(state: MetadataState, node_ids: tuple[NodeId, ...]) -> MetadataState:
    return replace(
        state,
        controllers=node_ids,
        nodes={key: replace(node, controller=key in node_ids) for key, node in state.nodes.items()},
        members_version=state.members_version + 1,
    )


# Placement of partitions.


def reassigned_partition(
    partition: Partition, replicas: tuple[Replica, ...], offset: Position
) -> Partition:
    """Return a copy of the partition that is assigned to `replicas`."""
    all_replicas = (*partition.replicas, *partition.leaving)
    offsets_by_replica = dict(zip(all_replicas, partition.placed_offsets, strict=True))
    placement_offsets = tuple(offsets_by_replica.get(replica, offset) for replica in replicas)
    if sorted(replicas) == sorted(partition.replicas):  # only the order changes
        placement_offsets += partition.placed_offsets[len(replicas) :]
        return replace(partition, replicas=replicas, placed_offsets=placement_offsets)
    leaving_replicas = dict.fromkeys((*partition.leaving, *partition.replicas))
    for replica in replicas:
        leaving_replicas.pop(replica, None)
    return replace(
        partition,
        replicas=replicas,
        placed_offsets=placement_offsets
        + tuple(offsets_by_replica[replica] for replica in leaving_replicas),
        next_replica_id=max(
            partition.next_replica_id, 1 + max(replica.replica_id for replica in replicas)
        ),
        version=partition.version + 1,
        moving=True,
        leaving=tuple(leaving_replicas),
    )


def _apply_reassignment(
    state: MetadataState, reassignment: Reassignment, offset: Position
) -> MetadataState:
    partition = _find_partition(state, reassignment.topic_id, reassignment.partition)
    if partition is None:
        return state
    return _with_partitions_replaced(
        state, [reassigned_partition(partition, reassignment.replicas, offset)]
    )


def _apply_finished_moves(
    state: MetadataState, partition_keys: Iterable[tuple[int, int]]
) -> MetadataState:
    moved_partitions = (
        _find_partition(state, topic_id, partition_number)
        for topic_id, partition_number in partition_keys
    )
    return _with_partitions_replaced(
        state,
        [
            replace(
                partition,
                moving=False,
                leaving=(),
                never_settled=False,
                placed_offsets=partition.placed_offsets[: len(partition.replicas)],
            )
            for partition in moved_partitions
            if partition
        ],
    )


def _find_partition(state: MetadataState, topic_id: int, partition_number: int) -> Partition | None:
    topic = state.topics.get(topic_id)
    if topic is None or partition_number >= len(topic.partitions):
        return None
    return topic.partitions[partition_number]


def _with_partitions_replaced(
    state: MetadataState, changed_partitions: list[Partition]
) -> MetadataState:
    """Return the state with these existing partitions replaced. Each may occur only once."""
    topics, topics_by_name = _mutable_topic_tables(state)
    loads = state.loads
    moving_partitions = dict(state.moving)
    changes_by_topic: dict[int, dict[int, Partition]] = {}
    for partition in changed_partitions:
        changes_by_topic.setdefault(partition.topic_id, {})[partition.number] = partition
        moving_partitions.pop(partition.group_id, None)
        if partition.moving:
            moving_partitions[partition.group_id] = partition
    for topic_id, partitions_by_number in changes_by_topic.items():
        topic = topics[topic_id]
        loads = adjust_node_loads(
            loads, [topic.partitions[number] for number in partitions_by_number], -1
        )
        loads = adjust_node_loads(loads, partitions_by_number.values())
        partitions = tuple(
            partitions_by_number.get(old_partition.number, old_partition)
            for old_partition in topic.partitions
        )
        topics[topic_id] = topics_by_name[topic.name] = replace(topic, partitions=partitions)
    return replace(state, loads=loads, moving=moving_partitions)


# Topics.


def _with_topic_stored(state: MetadataState, topic: Topic) -> MetadataState:
    old_topic = state.topics.get(topic.topic_id)
    old_partition_count = len(old_topic.partitions) if old_topic else 0
    new_partitions = topic.partitions[old_partition_count:]
    new_group_ids = (partition.group_id for partition in new_partitions)
    topics, topics_by_name = _mutable_topic_tables(state)
    topics[topic.topic_id] = topics_by_name[topic.name] = topic
    return replace(
        state,
        next_topic_id=max(state.next_topic_id, topic.topic_id + 1),
        next_group_id=max(state.next_group_id, max(new_group_ids, default=0) + 1),
        partition_count=state.partition_count + len(new_partitions),
        loads=adjust_node_loads(state.loads, new_partitions),
    )


def _apply_topic_deletion(state: MetadataState, topic_id: int) -> MetadataState:
    topic = state.topics.get(topic_id)
    if topic is None:
        return state
    topics, topics_by_name = _mutable_topic_tables(state)
    del topics[topic_id]
    del topics_by_name[topic.name]
    return replace(
        state,
        partition_count=state.partition_count - len(topic.partitions),
        loads=adjust_node_loads(state.loads, topic.partitions, -1),
        moving={
            group_id: partition
            for group_id, partition in state.moving.items()
            if partition.topic_id != topic_id
        },
    )
