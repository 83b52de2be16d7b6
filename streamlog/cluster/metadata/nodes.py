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
        known = ", ".join(str(each) for each in sorted(state.nodes))
        gone = " (it was removed)" if node_id in state.removed_nodes else ""
        raise StreamlogError(
            Reason.UNKNOWN_NODE,
            f"there is no node {node_id}{gone}; registered nodes: {known or 'none'}",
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
    known = state.nodes.get(command.node_id)
    voter = next(
        (r for r in bootstrap_record.membership.voters if r.node_id == command.node_id),
        None,
    )
    directory_id = (
        known.directory_id if known else voter.directory_id if voter else command.directory_id
    )
    if directory_id != command.directory_id:
        raise StreamlogError(
            Reason.NODE_ID_TAKEN,
            f"node id {command.node_id} is registered with data directory {directory_id:032x},"
            f" not {command.directory_id:032x}: a blank or other disk needs a node id that was"
            " never used",
            {"node_id": str(command.node_id), "directory_id": f"{directory_id:032x}"},
        )
    if command.host and known is None and state.cluster_version < VERSION_WITH_HOSTS:
        # It would get replicas that the other nodes of its host already have.
        why = version_needed_message(
            "new nodes with a host name", VERSION_WITH_HOSTS, state.cluster_version
        )
        raise StreamlogError(Reason.UNSUPPORTED_VERSION, why)
    if known is not None:
        replica_id = known.metadata_replica_id
    elif voter is not None:
        replica_id = voter.replica_id
    else:
        replica_id = ReplicaId(state.next_metadata_replica_id)
    # A replica assigned to an earlier start is lost too, even if the node has forgotten it.
    anew = known is not None and known.boot_id != command.boot_id
    if command.lost_metadata_replica and (replica_id == command.lost_metadata_replica or anew):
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
    if known == node:
        return CommandDecision((), node)
    return CommandDecision((record,), node)


def _check_registration(command: RegisterNode) -> None:
    for what, value, longest in (
        ("address", command.address, ADDRESS_CHARACTERS_MAX),
        ("rack", command.rack, RACK_CHARACTERS_MAX),
        ("host", command.host, ADDRESS_CHARACTERS_MAX),
    ):
        if len(value) > longest or not value.isprintable() or (what == "address" and not value):
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"{what} {value[:longest]!r} of node {command.node_id} is not printable text of"
                f" at most {longest} characters",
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
    nodes = nodes_of_host(state, node) if command.whole_host else [node]
    affected_nodes = [each.node_id for each in nodes]
    records = []
    for each in nodes:
        wanted = (command.condition, command.replacement)
        changed = (each.condition, each.replacement) != wanted and not _must_stay_draining(
            each, nodes, command
        )
        # Validating a maintenance asks whether the node may go down now, whatever its condition is.
        if command.condition is NodeCondition.MAINTENANCE and (changed or command.validate_only):
            _check_maintenance_is_safe(state, each, command, affected_nodes)
        elif command.condition is NodeCondition.DRAINING and changed:
            _check_node_can_drain(state, each, command, affected_nodes)
        if changed:
            records.append(NodeConditionSet(each.node_id, *wanted, command.request_id))
    return CommandDecision(() if command.validate_only else tuple(records), node)


def _must_stay_draining(node: Node, of_host: list[Node], command: SetNodeCondition) -> bool:
    """Return whether a draining node must ignore a command that begins or ends its host's maintenance."""
    conditions = (command.condition, *(each.condition for each in of_host))
    is_drained = node.condition is NodeCondition.DRAINING
    return command.whole_host and is_drained and NodeCondition.MAINTENANCE in conditions


def _check_maintenance_is_safe(
    state: MetadataState, node: Node, command: SetNodeCondition, affected_nodes: Collection[NodeId]
) -> None:
    """Raise MAJORITY_AT_RISK if the metadata or a partition would lose its majority without the node."""
    if command.force:
        return
    in_maintenance = (
        other.node_id
        for other in state.nodes.values()
        if other.condition is NodeCondition.MAINTENANCE
    )
    unavailable = dict.fromkeys((*affected_nodes, *command.dead_nodes, *in_maintenance))
    _check_controller_majority(state, node, command, unavailable)
    stuck = [
        partition
        for partition in state.partitions_on_nodes(node.node_id)
        if not stays_available_without(partition, unavailable)
    ]
    moving = [partition for partition in stuck if partition.moving]
    wait = f"; wait for the move of {_format_partitions(state, moving)} to finish" if moving else ""
    what = f"would be without a majority while node {node.node_id} is in maintenance"
    _refuse_if_majority_lost(state, node, stuck, what, unavailable, wait)


def _check_controller_majority(
    state: MetadataState,
    node: Node,
    command: SetNodeCondition,
    unavailable: Collection[NodeId],
) -> None:
    """Raise MAJORITY_AT_RISK if the current or planned controllers lack a majority without the node."""
    unavailable = dict.fromkeys((*unavailable, *command.lost_voters))
    for what, members in (
        ("controllers", state.controllers),
        ("nodes that vote on the metadata now", command.voters),
        ("nodes that voted on the metadata before", command.old_voters),
    ):
        if node.node_id not in members or keeps_majority(members, unavailable):
            continue
        left = sum(each not in unavailable for each in members)
        change = ""
        if command.voters and (command.old_voters or command.voters != state.controllers):
            present = sorted(dict.fromkeys((*command.voters, *command.old_voters)))
            change = (
                f"; the controllers are changing (desired: {_format_node_ids(state.controllers)};"
                f" voting: {_format_node_ids(present)}): wait until that is done"
            )
        raise StreamlogError(
            Reason.MAJORITY_AT_RISK,
            f"without node {node.node_id} only {left} of {len(members)} {what}"
            f" would serve (away: {_format_node_ids(unavailable)}): the metadata would have no majority{change}",
            {"node_id": str(node.node_id)},
        )


def _check_node_can_drain(
    state: MetadataState, node: Node, command: SetNodeCondition, affected_nodes: Collection[NodeId]
) -> None:
    """Raise StreamlogError unless the node's replicas can be copied to other nodes."""
    if command.replacement:
        other = find_node(state, command.replacement)
        usable = other.condition is NodeCondition.ACTIVE and other is not node
        if not usable or other.node_id in command.dead_nodes:
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"node {other.node_id} cannot replace node {node.node_id}: it must be another"
                " one, alive, and neither drained nor in maintenance",
            )
    others = host_count(
        other
        for other in state.nodes.values()
        if other.node_id not in affected_nodes and other.condition is not NodeCondition.DRAINING
    )
    unit = "host" if any(each.host for each in state.nodes.values()) else "node"
    for partition in state.partitions_on_nodes(node.node_id):
        if len(partition.replicas) > others:
            raise StreamlogError(
                Reason.INVALID_REPLICATION_FACTOR,
                f"{_format_partitions(state, [partition])} has {len(partition.replicas)} replicas, and only"
                f" {others} other {unit}s can hold one: add a {unit}, or lower the replication factor",
            )
    if command.force:
        return
    # Draining stops no node, so only the desired placement counts. After a forced recovery the
    # old majority is gone permanently, and the partition still reaches its desired placement.
    dead = command.dead_nodes
    stuck = [
        partition
        for partition in state.partitions_on_nodes(node.node_id)
        if not keeps_majority(partition.node_ids, dead)
    ]
    _refuse_if_majority_lost(state, node, stuck, "has no majority that could copy it", dead)


def _refuse_if_majority_lost(
    state: MetadataState,
    node: Node,
    stuck: list[Partition],
    what: str,
    unavailable: Collection[NodeId],
    more: str = "",
) -> None:
    """Raise MAJORITY_AT_RISK for the partitions in `stuck`, which lack a majority, if there are any."""
    if stuck:
        raise StreamlogError(
            Reason.MAJORITY_AT_RISK,
            f"{_format_partitions(state, stuck)} {what} (away: {_format_node_ids(unavailable)}){more}; bring nodes back, add"
            f" replicas{FORCE_ADVICE}",
            {"node_id": str(node.node_id), "partitions": str(len(stuck))},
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
    held = state.partitions_on_nodes(node.node_id)
    if held:
        raise StreamlogError(
            Reason.NODE_IN_USE,
            f"node {node.node_id} holds {len(held)} replicas ({_format_partitions(state, held)}): drain it"
            " first",
            {"node_id": str(node.node_id), "partitions": str(len(held))},
        )
    record = NodeRemoved(node.node_id, command.request_id)
    return CommandDecision(() if command.validate_only else (record,), node)


def set_controllers(state: MetadataState, command: SetControllers) -> CommandDecision[Record]:
    """Validate a new set of controllers, the metadata's Raft voters, and return the record to commit."""
    wanted = tuple(sorted(dict.fromkeys(command.node_ids)))
    if not 1 <= len(command.node_ids) <= CONTROLLERS_MAX or len(wanted) != len(command.node_ids):
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"controllers {_format_node_ids(command.node_ids)}: 1 to {CONTROLLERS_MAX} different nodes are"
            " needed, best 1, 3 or 5",
        )
    if wanted == state.controllers:
        return CommandDecision((), wanted)
    for node_id in wanted:
        node = find_node(state, node_id)
        if node_id not in state.controllers and node.condition is not NodeCondition.ACTIVE:
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"node {node_id} is drained or in maintenance: it cannot become a controller",
            )
    check_distinct_hosts(state, "the controllers", wanted, state.controllers)
    # The current voters need no check, because this commits only if a majority of them is alive.
    live = sum(node_id not in command.dead_nodes for node_id in wanted)
    if not is_majority(live, len(wanted)):
        raise StreamlogError(
            Reason.MAJORITY_AT_RISK,
            f"only {live} of the {len(wanted)} new controllers {_format_node_ids(wanted)} are alive",
        )
    if command.validate_only:
        return CommandDecision((), wanted)
    return CommandDecision((ControllersSet(wanted, command.request_id),), wanted)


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
    behind = [node for node in state.nodes.values() if node.supported_version < version]
    if behind:
        known = ", ".join(
            f"node {node.node_id} supports {node.supported_version}"
            for node in sorted(behind, key=lambda node: node.node_id)[:_LISTED_IN_ERROR_MAX]
        )
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"cluster version {version} is not known to all nodes ({known}): start the new release on"
            " every node first",
        )
    marks = (
        _backfill_topic_purposes(state)
        if state.cluster_version < VERSION_WITH_TOPIC_PURPOSES <= version
        else ()
    )
    records = (*marks, ClusterVersionRaised(version, command.request_id))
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


def _format_node_ids(nodes: Iterable[NodeId]) -> str:
    return ", ".join(str(node_id) for node_id in sorted(nodes)) or "none"


def _format_partitions(state: MetadataState, partitions: list[Partition]) -> str:
    names = [
        f"{state.topics[p.topic_id].name}/{p.number}" for p in partitions[:_LISTED_IN_ERROR_MAX]
    ]
    more = len(partitions) - len(names)
    return ", ".join(names) + (f" and {more} more" if more else "")
