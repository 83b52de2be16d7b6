"""Decides the commands that create, alter, grow and delete topics."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Final

from replication.runtime.machine import CommandDecision
from replication.types import GroupId, NodeId, Position, Replica, ReplicaId
from streamlog.cluster.metadata.checks import (
    PARTITIONS_MAX,
    TOPICS_MAX,
    apply_override_changes,
    check_partition_count,
    check_replication_factor,
    check_topic_name,
)
from streamlog.cluster.metadata.hosts import check_distinct_hosts, host_count
from streamlog.cluster.metadata.majorities import is_majority
from streamlog.cluster.metadata.placement import place_partitions
from streamlog.cluster.metadata.records import (
    AddPartitions,
    AlterTopic,
    Assignment,
    CreateTopic,
    DeleteTopic,
    PartitionsAdded,
    Placed,
    Record,
    TopicConfigured,
    TopicCreated,
    TopicDeleted,
)
from streamlog.cluster.metadata.relocation import (
    nodes_in_service,
    placement_candidates,
    undrained_nodes,
)
from streamlog.cluster.metadata.replay import (
    new_topic,
    topic_with_added_partitions,
    was_request_executed,
)
from streamlog.cluster.metadata.state import MetadataState, Topic
from streamlog.model import shares
from streamlog.model.cluster_version import VERSION_WITH_DENSE_OFFSETS, VERSION_WITH_TOPIC_PURPOSES
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import is_internal
from streamlog.model.purposes import with_inferred_purpose
from streamlog.model.settings.topic import RESTORE_ID

SLOT_BITS: Final = 12
"""How many low bits of a log position count control entries in a new topic.

Only the 4,096th control entry in a row takes an offset. Offsets end at 2^51, which is 71 years at a
million records per second.
"""
_UNKNOWN_OFFSET = Position(0)


def find_topic(state: MetadataState, name: str, request_id: int = 0) -> Topic:
    """Return the topic that a request names. Raises UNKNOWN_TOPIC or INVALID_TOPIC_NAME.

    Raises METADATA_OUTCOME_UNKNOWN for a retry of an executed request whose topic has since been
    deleted.
    """
    topic = state.topics_by_name.get(name)
    if topic is None:
        _refuse_retry_for_deleted_topic(state, name, request_id)
        check_topic_name(name)
        raise StreamlogError(Reason.UNKNOWN_TOPIC, f"there is no topic {name!r}", {"topic": name})
    return topic


def create_topic(state: MetadataState, command: CreateTopic) -> CommandDecision[Record]:
    """Validate a new topic, place its partitions, and return the record to commit.

    The response is the new topic.
    """
    check_topic_name(command.name)
    existing_topic = state.topics_by_name.get(command.name)
    if existing_topic is not None:
        if command.request_id != 0 and existing_topic.request_id == command.request_id:
            return CommandDecision((), existing_topic)
        _refuse_retry_for_deleted_topic(state, command.name, command.request_id)
        raise StreamlogError(
            Reason.TOPIC_EXISTS,
            f"topic {command.name!r} exists",
            {"topic": command.name, "topic_id": str(existing_topic.topic_id)},
        )
    _refuse_retry_for_deleted_topic(state, command.name, command.request_id)
    check_partition_count(command.partition_count, 0)
    if not is_internal(command.name):  # They are created on first use, and all users need them.
        _check_room_for_topic(state, command.user)
        _check_room_for_partitions(state, command.user, command.partition_count, 0)
    _check_enough_nodes(state, command.replication_factor, command.avoided_nodes)
    requested_overrides = command.overrides
    if RESTORE_ID in requested_overrides and state.cluster_version >= VERSION_WITH_TOPIC_PURPOSES:
        requested_overrides = with_inferred_purpose(command.name, requested_overrides)
    overrides, _ = apply_override_changes((), requested_overrides, (), state.cluster_version)
    record = TopicCreated(
        state.next_topic_id,
        command.name,
        _place_new_partitions(state, None, command.replication_factor, command),
        overrides,
        command.request_id,
        command.user,
        SLOT_BITS
        if state.cluster_version >= VERSION_WITH_DENSE_OFFSETS and not is_internal(command.name)
        else 0,
    )
    topic = new_topic(record, _UNKNOWN_OFFSET)
    return CommandDecision(() if command.validate_only else (record,), topic)


def alter_topic(state: MetadataState, command: AlterTopic) -> CommandDecision[Record]:
    """Validate a change of a topic's settings, and return the record to commit.

    The response is the altered topic.
    """
    topic = find_topic(state, command.name, command.request_id)
    if was_request_executed(state, command.request_id):
        return CommandDecision((), topic)
    requested_overrides = (
        topic.config.increasing_overrides(command.overrides)
        if command.only_raise
        else command.overrides
    )
    overrides, config = apply_override_changes(
        topic.overrides, requested_overrides, command.unset, state.cluster_version
    )
    altered_topic = replace(topic, overrides=overrides, config=config)
    if command.validate_only or overrides == topic.overrides:
        return CommandDecision((), altered_topic)
    return CommandDecision(
        (TopicConfigured(topic.topic_id, overrides, command.request_id),), altered_topic
    )


def add_partitions(state: MetadataState, command: AddPartitions) -> CommandDecision[Record]:
    """Validate and place additional partitions of a topic, and return the record to commit.

    The response is the grown topic.
    """
    topic = find_topic(state, command.name, command.request_id)
    if was_request_executed(state, command.request_id):
        return CommandDecision((), topic)
    current_count = len(topic.partitions)
    check_partition_count(command.partition_count, current_count)
    _check_room_for_partitions(state, command.user, command.partition_count, current_count)
    replication_factor = len(topic.partitions[0].replicas)
    _check_enough_nodes(state, replication_factor, command.avoided_nodes)
    placements = _place_new_partitions(state, topic, replication_factor, command)
    grown_topic = topic_with_added_partitions(topic, placements, _UNKNOWN_OFFSET, command.user)
    if command.validate_only:
        return CommandDecision((), grown_topic)
    record = PartitionsAdded(topic.topic_id, placements, command.request_id, command.user)
    return CommandDecision((record,), grown_topic)


def delete_topic(state: MetadataState, command: DeleteTopic) -> CommandDecision[Record]:
    """Return the record that deletes a topic. The command has no response."""
    if was_request_executed(state, command.request_id):
        return CommandDecision((), None)
    topic = find_topic(state, command.name)
    if command.topic_id not in (0, topic.topic_id):
        raise StreamlogError(
            Reason.UNKNOWN_TOPIC,
            f"topic {topic.name!r} has the id {topic.topic_id}, not {command.topic_id}",
        )
    return CommandDecision((TopicDeleted(topic.topic_id, command.request_id),), None)


def _check_room_for_topic(state: MetadataState, user: str) -> None:
    """Raise INVALID_REQUEST if the cluster has too many topics for this user to create another.

    Beyond `TOPICS_MAX`, only users who have created few topics may add more. `streamlog.model.shares`
    explains that reserve.
    """
    if (topic_count := len(state.topics)) < TOPICS_MAX:
        return
    user_topic_count = (
        sum(topic.creator == user for topic in state.topics.values()) if user else topic_count
    )
    if not shares.available_to_user(TOPICS_MAX, topic_count, user_topic_count):
        error_message = f"the cluster has {topic_count} topics, and its limit is {TOPICS_MAX}"
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            error_message + shares.describe_user_share(user, user_topic_count),
        )


def _check_room_for_partitions(
    state: MetadataState, user: str, requested_count: int, current_count: int
) -> None:
    """Raise INVALID_PARTITION_COUNT unless the user may grow a topic to `requested_count` partitions."""
    added_count = requested_count - current_count
    cluster_partition_count = state.partition_count
    if cluster_partition_count + added_count <= PARTITIONS_MAX:
        return
    creator_counts = (
        creator_count
        for topic in state.topics.values()
        for creator_count in topic.created_partitions
    )
    user_partition_count = (
        sum(
            creator_count.partition_count
            for creator_count in creator_counts
            if creator_count.user == user
        )
        if user
        else cluster_partition_count
    )
    if added_count > (
        available_count := shares.available_to_user(
            PARTITIONS_MAX, cluster_partition_count, user_partition_count
        )
    ):
        raise StreamlogError(
            Reason.INVALID_PARTITION_COUNT,
            f"cannot add {added_count} partitions: the cluster has {cluster_partition_count} of at most"
            f" {PARTITIONS_MAX}{shares.describe_user_share(user, user_partition_count)}",
            {
                "value": str(requested_count),
                "minimum": str(current_count + 1),
                "maximum": str(current_count + available_count),
            },
        )


def _refuse_retry_for_deleted_topic(state: MetadataState, name: str, request_id: int) -> None:
    """Raise METADATA_OUTCOME_UNKNOWN for a retry of an executed request whose topic was deleted.

    The request cannot be refused, because it took effect and others may have seen that. It must not
    be executed again either.
    """
    if was_request_executed(state, request_id):
        raise StreamlogError(
            Reason.METADATA_OUTCOME_UNKNOWN,
            f"the change of topic {name!r} was made, and the topic deleted since",
        )


def _check_enough_nodes(
    state: MetadataState, replication_factor: int, dead_nodes: Collection[NodeId]
) -> None:
    """Raise INVALID_REPLICATION_FACTOR unless there are enough nodes for the replicas.

    Enough of them must also be alive for each partition to elect a leader.
    """
    eligible_nodes = undrained_nodes(state)
    eligible_host_count = host_count(eligible_nodes)
    check_replication_factor(replication_factor, len(eligible_nodes), eligible_host_count)
    live_host_count = host_count(node for node in eligible_nodes if node.node_id not in dead_nodes)
    if is_majority(min(live_host_count, replication_factor), replication_factor):
        return
    max_replication_factor = max(0, min(2 * live_host_count - 1, eligible_host_count))
    hosts_or_nodes = "hosts" if eligible_host_count < len(eligible_nodes) else "nodes"
    lower_factor_advice = ""
    if max_replication_factor:
        lower_factor_advice = f", or take {max_replication_factor}" + (
            " or less" if max_replication_factor > 1 else ""
        )
    raise StreamlogError(
        Reason.INVALID_REPLICATION_FACTOR,
        f"replication factor {replication_factor} needs {replication_factor // 2 + 1} live {hosts_or_nodes},"
        f" a majority, and {live_host_count} of {eligible_host_count} live: bring nodes back{lower_factor_advice}",
        {
            "value": str(replication_factor),
            "minimum": "1",
            "maximum": str(max_replication_factor),
            "nodes": str(live_host_count),
        },
    )


def _place_new_partitions(
    state: MetadataState,
    topic: Topic | None,
    replication_factor: int,
    command: CreateTopic | AddPartitions,
) -> tuple[Placed, ...]:
    """Place the new partitions, and assign them the next group ids.

    Nodes in maintenance, and after them nodes that appear dead, get replicas only if the others do
    not suffice.
    """
    partition_numbers = range(len(topic.partitions) if topic else 0, command.partition_count)
    dead_nodes = command.avoided_nodes
    # Equal replicas in different partitions share one object.
    replica_cache: dict[tuple[int, NodeId], Replica] = {}
    placements: list[Placed] = []
    if command.assignments:
        eligible_nodes = [node.node_id for node in nodes_in_service(state, dead_nodes)]
        nodes_per_partition = _validate_assignments(
            command.assignments, partition_numbers, replication_factor, eligible_nodes
        )
        for assignment in command.assignments:
            check_distinct_hosts(
                state, f"the replicas of partition {assignment.partition}", assignment.node_ids
            )
    else:
        nodes_per_partition = place_partitions(
            len(partition_numbers),
            replication_factor,
            placement_candidates(state, topic, dead_nodes),
        )
    for index, replica_nodes in enumerate(nodes_per_partition):
        replicas: list[Replica] = []
        for replica_id, node_id in enumerate(replica_nodes, start=1):
            cache_key = (replica_id, node_id)
            if cache_key not in replica_cache:
                directory_id = state.nodes[node_id].directory_id
                replica_cache[cache_key] = Replica(ReplicaId(replica_id), node_id, directory_id)
            replicas.append(replica_cache[cache_key])
        placements.append(Placed(GroupId(state.next_group_id + index), tuple(replicas)))
    return tuple(placements)


def _validate_assignments(
    assignments: Sequence[Assignment],
    partition_numbers: range,
    replication_factor: int,
    eligible_nodes: list[NodeId],
) -> Sequence[tuple[NodeId, ...]]:
    """Validate the manual assignments of new partitions, and return the nodes of each partition."""
    if [assignment.partition for assignment in assignments] != list(partition_numbers):
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"assignments must name each of the partitions {partition_numbers[0]} to {partition_numbers[-1]}, in order",
        )
    for assignment in assignments:
        assigned_node_ids = assignment.node_ids
        if (
            not len(assigned_node_ids)
            == len(set(assigned_node_ids).intersection(eligible_nodes))
            == replication_factor
        ):
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"partition {assignment.partition} is assigned to {list(assigned_node_ids[:20])}; it needs"
                f" {replication_factor} different nodes of those that are alive and in service: {eligible_nodes}",
            )
    return [assignment.node_ids for assignment in assignments]
