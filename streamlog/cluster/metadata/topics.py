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
    present = state.topics_by_name.get(command.name)
    if present is not None:
        if command.request_id != 0 and present.request_id == command.request_id:
            return CommandDecision((), present)
        _refuse_retry_for_deleted_topic(state, command.name, command.request_id)
        raise StreamlogError(
            Reason.TOPIC_EXISTS,
            f"topic {command.name!r} exists",
            {"topic": command.name, "topic_id": str(present.topic_id)},
        )
    _refuse_retry_for_deleted_topic(state, command.name, command.request_id)
    check_partition_count(command.partition_count, 0)
    if not is_internal(command.name):  # They are created on first use, and all users need them.
        _check_room_for_topic(state, command.user)
        _check_room_for_partitions(state, command.user, command.partition_count, 0)
    _check_enough_nodes(state, command.replication_factor, command.avoided_nodes)
    wanted = command.overrides
    if RESTORE_ID in wanted and state.cluster_version >= VERSION_WITH_TOPIC_PURPOSES:
        wanted = with_inferred_purpose(command.name, wanted)
    overrides, _ = apply_override_changes((), wanted, (), state.cluster_version)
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
    wanted = (
        topic.config.increasing_overrides(command.overrides)
        if command.only_raise
        else command.overrides
    )
    overrides, config = apply_override_changes(
        topic.overrides, wanted, command.unset, state.cluster_version
    )
    altered = replace(topic, overrides=overrides, config=config)
    if command.validate_only or overrides == topic.overrides:
        return CommandDecision((), altered)
    return CommandDecision(
        (TopicConfigured(topic.topic_id, overrides, command.request_id),), altered
    )


def add_partitions(state: MetadataState, command: AddPartitions) -> CommandDecision[Record]:
    """Validate and place additional partitions of a topic, and return the record to commit.

    The response is the grown topic.
    """
    topic = find_topic(state, command.name, command.request_id)
    if was_request_executed(state, command.request_id):
        return CommandDecision((), topic)
    present = len(topic.partitions)
    check_partition_count(command.partition_count, present)
    _check_room_for_partitions(state, command.user, command.partition_count, present)
    replication_factor = len(topic.partitions[0].replicas)
    _check_enough_nodes(state, replication_factor, command.avoided_nodes)
    placed = _place_new_partitions(state, topic, replication_factor, command)
    grown = topic_with_added_partitions(topic, placed, _UNKNOWN_OFFSET, command.user)
    if command.validate_only:
        return CommandDecision((), grown)
    record = PartitionsAdded(topic.topic_id, placed, command.request_id, command.user)
    return CommandDecision((record,), grown)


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
    """Raise INVALID_REQUEST if the cluster's topic limit is reached and the user has no reserve left.

    `streamlog.model.shares` explains the reserve.
    """
    if (used := len(state.topics)) < TOPICS_MAX:
        return
    held = sum(topic.creator == user for topic in state.topics.values()) if user else used
    if not shares.available_to_user(TOPICS_MAX, used, held):
        why = f"the cluster has {used} topics, and its limit is {TOPICS_MAX}"
        raise StreamlogError(Reason.INVALID_REQUEST, why + shares.describe_user_share(user, held))


def _check_room_for_partitions(state: MetadataState, user: str, wanted: int, present: int) -> None:
    """Raise INVALID_PARTITION_COUNT unless the user may grow a topic to `wanted` partitions."""
    more = wanted - present
    used = state.partition_count
    if used + more <= PARTITIONS_MAX:
        return
    created = (each for topic in state.topics.values() for each in topic.created_partitions)
    held = sum(each.partition_count for each in created if each.user == user) if user else used
    if more > (room := shares.available_to_user(PARTITIONS_MAX, used, held)):
        raise StreamlogError(
            Reason.INVALID_PARTITION_COUNT,
            f"cannot add {more} partitions: the cluster has {used} of at most"
            f" {PARTITIONS_MAX}{shares.describe_user_share(user, held)}",
            {"value": str(wanted), "minimum": str(present + 1), "maximum": str(present + room)},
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
    state: MetadataState, replication_factor: int, dead: Collection[NodeId]
) -> None:
    """Raise INVALID_REPLICATION_FACTOR unless there are enough nodes for the replicas.

    Enough of them must also be alive for each partition to elect a leader.
    """
    eligible = undrained_nodes(state)
    hosts = host_count(eligible)
    check_replication_factor(replication_factor, len(eligible), hosts)
    live = host_count(node for node in eligible if node.node_id not in dead)
    if is_majority(min(live, replication_factor), replication_factor):
        return
    highest = max(0, min(2 * live - 1, hosts))
    unit = "hosts" if hosts < len(eligible) else "nodes"
    fewer = ""
    if highest:
        fewer = f", or take {highest}" + (" or less" if highest > 1 else "")
    raise StreamlogError(
        Reason.INVALID_REPLICATION_FACTOR,
        f"replication factor {replication_factor} needs {replication_factor // 2 + 1} live {unit},"
        f" a majority, and {live} of {hosts} live: bring nodes back{fewer}",
        {
            "value": str(replication_factor),
            "minimum": "1",
            "maximum": str(highest),
            "nodes": str(live),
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
    numbers = range(len(topic.partitions) if topic else 0, command.partition_count)
    dead = command.avoided_nodes
    # Equal replicas in different partitions share one object.
    made: dict[tuple[int, NodeId], Replica] = {}
    placed: list[Placed] = []
    if command.assignments:
        eligible = [each.node_id for each in nodes_in_service(state, dead)]
        chosen_nodes = _validate_assignments(
            command.assignments, numbers, replication_factor, eligible
        )
        for each in command.assignments:
            check_distinct_hosts(
                state, f"the replicas of partition {each.partition}", each.node_ids
            )
    else:
        chosen_nodes = place_partitions(
            len(numbers), replication_factor, placement_candidates(state, topic, dead)
        )
    for index, chosen in enumerate(chosen_nodes):
        replicas: list[Replica] = []
        for position, node_id in enumerate(chosen, start=1):
            key = (position, node_id)
            if key not in made:
                directory_id = state.nodes[node_id].directory_id
                made[key] = Replica(ReplicaId(position), node_id, directory_id)
            replicas.append(made[key])
        placed.append(Placed(GroupId(state.next_group_id + index), tuple(replicas)))
    return tuple(placed)


def _validate_assignments(
    assignments: Sequence[Assignment],
    numbers: range,
    replication_factor: int,
    eligible: list[NodeId],
) -> Sequence[tuple[NodeId, ...]]:
    """Validate the manual assignments of new partitions, and return the nodes of each partition."""
    if [each.partition for each in assignments] != list(numbers):
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"assignments must name each of the partitions {numbers[0]} to {numbers[-1]}, in order",
        )
    for each in assignments:
        nodes = each.node_ids
        if not len(nodes) == len(set(nodes).intersection(eligible)) == replication_factor:
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"partition {each.partition} is assigned to {list(nodes[:20])}; it needs"
                f" {replication_factor} different nodes of those that are alive and in service: {eligible}",
            )
    return [each.node_ids for each in assignments]
