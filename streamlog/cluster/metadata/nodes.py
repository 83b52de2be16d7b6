"""Decides node registrations, conditions and removals, the controllers and the cluster version.

Rules:
1. A node id belongs to one data directory forever. A removed node never returns.
2. A change that would leave a partition or the metadata without a majority is refused. `force`
overrides this, for example for a short maintenance or a partition that is lost anyway. Both the
actual and the desired members count.
3. A node can be removed only if it holds no replicas and does not vote.
4. A request for the state that already holds succeeds, even if the checks would now refuse it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass

from replication.runtime.machine import CommandDecision
from replication.types import NodeId, ReplicaId
from streamlog.cluster.metadata.checks import ADDRESS_CHARACTERS_MAX, RACK_CHARACTERS_MAX
from streamlog.cluster.metadata.hosts import check_distinct_hosts, host_count, nodes_of_host
from streamlog.cluster.metadata.majorities import (
    is_majority,
    keeps_majority,
    stays_available_without,
)
from streamlog.cluster.metadata.records import (
    ClusterVersionRaised,
    ControllersSet,
    NodeConditionSet,
    NodeRegistered,
    NodeRemoved,
    RaiseClusterVersion,
    Record,
    RegisterNode,
    RemoveNode,
    SetControllers,
    SetNodeCondition,
    TopicConfigured,
)
from streamlog.cluster.metadata.replay import node_after_registration, was_request_executed
from streamlog.cluster.metadata.state import MetadataState, Node, NodeCondition, Partition
from streamlog.model.cluster_version import (
    VERSION_WITH_HOSTS,
    VERSION_WITH_LISTENERS,
    VERSION_WITH_TOPIC_PURPOSES,
    version_needed_message,
)
from streamlog.model.errors import FORCE_ADVICE, Reason, StreamlogError
from streamlog.model.purposes import with_inferred_purpose

CONTROLLERS_MAX = 7


@dataclass(frozen=True, slots=True)
class RaiseClusterVersionResult:
    """The response to RaiseClusterVersion."""

    version: int


_LISTED_IN_ERROR_MAX = 5
"""The maximum number of partitions or nodes that an error message lists."""


def find_node(state: MetadataState, node_id: NodeId) -> Node:
    """Return the node, or raise UNKNOWN_NODE."""
    node = state.nodes.get(node_id)
    if node is None:
        registered_ids_text = ", ".join(str(registered_id) for registered_id in sorted(state.nodes))
        removed_note = " (it was removed)" if node_id in state.removed_nodes else ""
        raise StreamlogError(
            Reason.UNKNOWN_NODE,
            f"there is no node {node_id}{removed_note}; registered nodes: {registered_ids_text or 'none'}",
            {"node_id": str(node_id)},
        )
    return node


def register_node(state: MetadataState, command: RegisterNode) -> CommandDecision[Record]:
    """Validate the registration of a new or restarted node, and return the record to commit.

    The response is the registered node.
    """
    bootstrap_record = state.bootstrap_record
    if command.cluster_id not in {0, bootstrap_record.cluster_id}:
        raise StreamlogError(
            Reason.CLUSTER_MISMATCH,
            f"node {command.node_id} belongs to cluster {command.cluster_id:032x}, this is"
            f" cluster {bootstrap_record.cluster_id:032x}",
            {"cluster_id": f"{bootstrap_record.cluster_id:032x}"},
        )
    _check_registration(command)
    if command.supported_version < state.cluster_version:
        raise StreamlogError(
            Reason.UNSUPPORTED_VERSION,
            f"the cluster has version {state.cluster_version}, and the release of node"
            f" {command.node_id} knows {command.supported_version}: start the release that the other"
            " nodes run",
        )
    if command.node_id in state.removed_nodes:
        raise StreamlogError(
            Reason.NODE_ID_TAKEN,
            f"node {command.node_id} was removed from the cluster: start it with an empty data"
            " directory and a node id that was never used",
            {"node_id": str(command.node_id), "removed": "true"},
        )
    registered_node = state.nodes.get(command.node_id)
    bootstrap_voter = next(
        (
            replica
            for replica in bootstrap_record.membership.voters
            if replica.node_id == command.node_id
        ),
        None,
    )
    directory_id = (
        registered_node.directory_id
        if registered_node
        else bootstrap_voter.directory_id
        if bootstrap_voter
        else command.directory_id
    )
    if directory_id != command.directory_id:
        raise StreamlogError(
            Reason.NODE_ID_TAKEN,
            f"node id {command.node_id} is registered with data directory {directory_id:032x},"
            f" not {command.directory_id:032x}: a blank or other disk needs a node id that was"
            " never used",
            {"node_id": str(command.node_id), "directory_id": f"{directory_id:032x}"},
        )
    if command.host and registered_node is None and state.cluster_version < VERSION_WITH_HOSTS:
        # It would get replicas that the other nodes of its host already have.
        error_message = version_needed_message(
            "new nodes with a host name", VERSION_WITH_HOSTS, state.cluster_version
        )
        raise StreamlogError(Reason.UNSUPPORTED_VERSION, error_message)
    if registered_node is not None:
        replica_id = registered_node.metadata_replica_id
    elif bootstrap_voter is not None:
        replica_id = bootstrap_voter.replica_id
    else:
        replica_id = ReplicaId(state.next_metadata_replica_id)
    # A replica assigned to an earlier start is lost too, even if the node has forgotten it.
    has_restarted = registered_node is not None and registered_node.boot_id != command.boot_id
    if command.lost_metadata_replica and (
        replica_id == command.lost_metadata_replica or has_restarted
    ):
        replica_id = ReplicaId(state.next_metadata_replica_id)
    record = NodeRegistered(
        command.node_id,
        command.address,
        command.rack,
        command.directory_id,
        command.boot_id,
        command.registered_at_ms,
        replica_id,
        command.supported_version,
        command.listeners if state.cluster_version >= VERSION_WITH_LISTENERS else (),
        command.host if state.cluster_version >= VERSION_WITH_HOSTS else "",
    )
    node = node_after_registration(state, record)
    if registered_node == node:
        return CommandDecision((), node)
    return CommandDecision((record,), node)


def _check_registration(command: RegisterNode) -> None:
    for field_name, value, characters_max in (
        ("address", command.address, ADDRESS_CHARACTERS_MAX),
        ("rack", command.rack, RACK_CHARACTERS_MAX),
        ("host", command.host, ADDRESS_CHARACTERS_MAX),
    ):
        if (
            len(value) > characters_max
            or not value.isprintable()
            or (field_name == "address" and not value)
        ):
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"{field_name} {value[:characters_max]!r} of node {command.node_id} is not printable text of"
                f" at most {characters_max} characters",
            )
    if not 1 <= command.node_id < 2**31 or command.directory_id == 0:
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"node id {command.node_id} is out of range 1 to {2**31 - 1}, or it has no directory",
        )


def set_node_condition(state: MetadataState, command: SetNodeCondition) -> CommandDecision[Record]:
    """Return the records that put a node, or its whole host, in maintenance, draining or active state.

    The response is the changed node.
    """
    node = find_node(state, command.node_id)
    if was_request_executed(state, command.request_id):
        return CommandDecision((), node)
    if command.replacement and command.condition is not NodeCondition.DRAINING:
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"node {command.replacement} is named as the replacement of node {node.node_id}, which"
            " is not being drained",
        )
    if command.replacement and command.whole_host:
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"node {command.replacement} cannot replace a whole host: leave the replacement out, or"
            " drain the host's nodes one at a time",
        )
    affected_nodes = nodes_of_host(state, node) if command.whole_host else [node]
    affected_node_ids = [affected_node.node_id for affected_node in affected_nodes]
    records = []
    for affected_node in affected_nodes:
        condition_and_replacement = (command.condition, command.replacement)
        should_change = (
            affected_node.condition,
            affected_node.replacement,
        ) != condition_and_replacement and not _must_stay_draining(
            affected_node, affected_nodes, command
        )
        # Validating a maintenance asks whether the node may go down now, whatever its condition is.
        if command.condition is NodeCondition.MAINTENANCE and (
            should_change or command.validate_only
        ):
            _check_maintenance_is_safe(state, affected_node, command, affected_node_ids)
        elif command.condition is NodeCondition.DRAINING and should_change:
            _check_node_can_drain(state, affected_node, command, affected_node_ids)
        if should_change:
            records.append(
                NodeConditionSet(
                    affected_node.node_id, *condition_and_replacement, command.request_id
                )
            )
    return CommandDecision(() if command.validate_only else tuple(records), node)


def _must_stay_draining(node: Node, host_nodes: list[Node], command: SetNodeCondition) -> bool:
    """Return whether a draining node must ignore a command that begins or ends its host's maintenance."""
    conditions = (command.condition, *(host_node.condition for host_node in host_nodes))
    is_draining = node.condition is NodeCondition.DRAINING
    return command.whole_host and is_draining and NodeCondition.MAINTENANCE in conditions


def _check_maintenance_is_safe(
    state: MetadataState,
    node: Node,
    command: SetNodeCondition,
    affected_node_ids: Collection[NodeId],
) -> None:
    """Raise MAJORITY_AT_RISK if the metadata or a partition would lose its majority without the node."""
    if command.force:
        return
    maintenance_node_ids = (
        other_node.node_id
        for other_node in state.nodes.values()
        if other_node.condition is NodeCondition.MAINTENANCE
    )
    unavailable_node_ids = dict.fromkeys(
        (*affected_node_ids, *command.dead_nodes, *maintenance_node_ids)
    )
    _check_controller_majority(state, node, command, unavailable_node_ids)
    at_risk_partitions = [
        partition
        for partition in state.partitions_on_nodes(node.node_id)
        if not stays_available_without(partition, unavailable_node_ids)
    ]
    moving_partitions = [partition for partition in at_risk_partitions if partition.moving]
    wait_advice = (
        f"; wait for the move of {_format_partitions(state, moving_partitions)} to finish"
        if moving_partitions
        else ""
    )
    problem = f"would be without a majority while node {node.node_id} is in maintenance"
    _refuse_if_majority_lost(
        state, node, at_risk_partitions, problem, unavailable_node_ids, wait_advice
    )


def _check_controller_majority(
    state: MetadataState,
    node: Node,
    command: SetNodeCondition,
    unavailable: Collection[NodeId],
) -> None:
    """Raise MAJORITY_AT_RISK if the current or planned controllers lack a majority without the node."""
    unavailable = dict.fromkeys((*unavailable, *command.lost_voters))
    for members_description, members in (
        ("controllers", state.controllers),
        ("nodes that vote on the metadata now", command.voters),
        ("nodes that voted on the metadata before", command.old_voters),
    ):
        if node.node_id not in members or keeps_majority(members, unavailable):
            continue
        available_count = sum(node_id not in unavailable for node_id in members)
        change_note = ""
        if command.voters and (command.old_voters or command.voters != state.controllers):
            voting_node_ids = sorted(dict.fromkeys((*command.voters, *command.old_voters)))
            change_note = (
                f"; the controllers are changing (desired: {_format_node_ids(state.controllers)};"
                f" voting: {_format_node_ids(voting_node_ids)}): wait until that is done"
            )
        raise StreamlogError(
            Reason.MAJORITY_AT_RISK,
            f"without node {node.node_id} only {available_count} of {len(members)} {members_description}"
            f" would serve (away: {_format_node_ids(unavailable)}): the metadata would have no majority{change_note}",
            {"node_id": str(node.node_id)},
        )


def _check_node_can_drain(
    state: MetadataState,
    node: Node,
    command: SetNodeCondition,
    affected_node_ids: Collection[NodeId],
) -> None:
    """Raise StreamlogError unless the node's replicas can be copied to other nodes."""
    if command.replacement:
        replacement_node = find_node(state, command.replacement)
        is_usable = (
            replacement_node.condition is NodeCondition.ACTIVE and replacement_node is not node
        )
        if not is_usable or replacement_node.node_id in command.dead_nodes:
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"node {replacement_node.node_id} cannot replace node {node.node_id}: it must be another"
                " one, alive, and neither drained nor in maintenance",
            )
    other_host_count = host_count(
        other_node
        for other_node in state.nodes.values()
        if other_node.node_id not in affected_node_ids
        and other_node.condition is not NodeCondition.DRAINING
    )
    host_or_node = (
        "host" if any(cluster_node.host for cluster_node in state.nodes.values()) else "node"
    )
    for partition in state.partitions_on_nodes(node.node_id):
        if len(partition.replicas) > other_host_count:
            raise StreamlogError(
                Reason.INVALID_REPLICATION_FACTOR,
                f"{_format_partitions(state, [partition])} has {len(partition.replicas)} replicas, and only"
                f" {other_host_count} other {host_or_node}s can hold one: add a {host_or_node}, or lower the replication factor",
            )
    if command.force:
        return
    # Draining stops no node, so only the desired placement counts. After a forced recovery the
    # old majority is gone permanently, and the partition still reaches its desired placement.
    dead_node_ids = command.dead_nodes
    at_risk_partitions = [
        partition
        for partition in state.partitions_on_nodes(node.node_id)
        if not keeps_majority(partition.node_ids, dead_node_ids)
    ]
    _refuse_if_majority_lost(
        state, node, at_risk_partitions, "has no majority that could copy it", dead_node_ids
    )


def _refuse_if_majority_lost(
    state: MetadataState,
    node: Node,
    at_risk_partitions: list[Partition],
    problem: str,
    unavailable: Collection[NodeId],
    extra_advice: str = "",
) -> None:
    """Raise MAJORITY_AT_RISK for the partitions in `at_risk_partitions`, which lack a majority, if there are any."""
    if at_risk_partitions:
        raise StreamlogError(
            Reason.MAJORITY_AT_RISK,
            f"{_format_partitions(state, at_risk_partitions)} {problem} (away: {_format_node_ids(unavailable)}){extra_advice}; bring nodes back, add"
            f" replicas{FORCE_ADVICE}",
            {"node_id": str(node.node_id), "partitions": str(len(at_risk_partitions))},
        )


def remove_node(state: MetadataState, command: RemoveNode) -> CommandDecision[Record]:
    """Remove a node that holds no replicas and does not vote. Repeating this is not an error."""
    if command.node_id in state.removed_nodes:
        return CommandDecision((), None)
    node = find_node(state, command.node_id)
    if node.node_id in state.controllers:
        raise StreamlogError(
            Reason.NODE_IN_USE,
            f"node {node.node_id} is a controller: name other controllers first"
            f" (now {_format_node_ids(state.controllers)})",
            {"node_id": str(node.node_id)},
        )
    if node.node_id in command.voters:
        raise StreamlogError(
            Reason.NODE_IN_USE,
            f"node {node.node_id} still votes on the metadata (voting: {_format_node_ids(command.voters)};"
            f" desired: {_format_node_ids(state.controllers)}): wait until it no longer votes",
            {"node_id": str(node.node_id)},
        )
    hosted_partitions = state.partitions_on_nodes(node.node_id)
    if hosted_partitions:
        raise StreamlogError(
            Reason.NODE_IN_USE,
            f"node {node.node_id} holds {len(hosted_partitions)} replicas ({_format_partitions(state, hosted_partitions)}): drain it"
            " first",
            {"node_id": str(node.node_id), "partitions": str(len(hosted_partitions))},
        )
    record = NodeRemoved(node.node_id, command.request_id)
    return CommandDecision(() if command.validate_only else (record,), node)


def set_controllers(state: MetadataState, command: SetControllers) -> CommandDecision[Record]:
    """Validate a new set of controllers, the metadata's Raft voters, and return the record to commit."""
    new_controllers = tuple(sorted(dict.fromkeys(command.node_ids)))
    if not 1 <= len(command.node_ids) <= CONTROLLERS_MAX or len(new_controllers) != len(
        command.node_ids
    ):
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"controllers {_format_node_ids(command.node_ids)}: 1 to {CONTROLLERS_MAX} different nodes are"
            " needed, best 1, 3 or 5",
        )
    if new_controllers == state.controllers:
        return CommandDecision((), new_controllers)
    for node_id in new_controllers:
        node = find_node(state, node_id)
        if node_id not in state.controllers and node.condition is not NodeCondition.ACTIVE:
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"node {node_id} is drained or in maintenance: it cannot become a controller",
            )
    check_distinct_hosts(state, "the controllers", new_controllers, state.controllers)
    # The current voters need no check, because this commits only if a majority of them is alive.
    live_count = sum(node_id not in command.dead_nodes for node_id in new_controllers)
    if not is_majority(live_count, len(new_controllers)):
        raise StreamlogError(
            Reason.MAJORITY_AT_RISK,
            f"only {live_count} of the {len(new_controllers)} new controllers {_format_node_ids(new_controllers)} are alive",
        )
    if command.validate_only:
        return CommandDecision((), new_controllers)
    return CommandDecision((ControllersSet(new_controllers, command.request_id),), new_controllers)


def raise_cluster_version(
    state: MetadataState, command: RaiseClusterVersion
) -> CommandDecision[Record]:
    """Raise the cluster version to one that all nodes support, and respond with the version."""
    version = command.version or max(state.newest_supported_version, state.cluster_version)
    if version == state.cluster_version:
        return CommandDecision((), RaiseClusterVersionResult(version))
    if version < state.cluster_version:
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"the cluster has version {state.cluster_version}, and cannot go back to {version}",
        )
    outdated_nodes = [node for node in state.nodes.values() if node.supported_version < version]
    if outdated_nodes:
        supported_versions_text = ", ".join(
            f"node {node.node_id} supports {node.supported_version}"
            for node in sorted(outdated_nodes, key=lambda node: node.node_id)[:_LISTED_IN_ERROR_MAX]
        )
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"cluster version {version} is not known to all nodes ({supported_versions_text}): start the new release on"
            " every node first",
        )
    purpose_records = (
        _backfill_topic_purposes(state)
        if state.cluster_version < VERSION_WITH_TOPIC_PURPOSES <= version
        else ()
    )
    records = (*purpose_records, ClusterVersionRaised(version, command.request_id))
    return CommandDecision(
        () if command.validate_only else records, RaiseClusterVersionResult(version)
    )


def _backfill_topic_purposes(state: MetadataState) -> Iterator[Record]:
    """Yield records that add the setting `purpose` to the existing topics of queues and streams.

    Older cluster versions did not store that setting, but inferred it.
    """
    for topic in state.topics.values():
        if state.purpose_of(topic) != topic.config.purpose:
            overrides = with_inferred_purpose(topic.name, dict(topic.overrides))
            yield TopicConfigured(topic.topic_id, tuple(sorted(overrides.items())), 0)


def _format_node_ids(node_ids: Iterable[NodeId]) -> str:
    return ", ".join(str(node_id) for node_id in sorted(node_ids)) or "none"


def _format_partitions(state: MetadataState, partitions: list[Partition]) -> str:
    partition_names = [
        f"{state.topics[partition.topic_id].name}/{partition.number}"
        for partition in partitions[:_LISTED_IN_ERROR_MAX]
    ]
    unlisted_count = len(partitions) - len(partition_names)
    return ", ".join(partition_names) + (f" and {unlisted_count} more" if unlisted_count else "")
