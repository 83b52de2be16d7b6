"""The `streamlog node drain`, `undrain`, `maintenance` and `remove` commands."""

from __future__ import annotations

from enum import StrEnum
from typing import TYPE_CHECKING, Annotated

import typer

from streamlog.cli.confirm import confirm
from streamlog.cli.operators.waiting import WAIT_DENIED_ADVICE, poll_until_done, with_error_advice
from streamlog.cli.options import (
    ID_MAX,
    DryRunFlag,
    ForceFlag,
    NodeIdArgument,
    NodeOrHostArgument,
    TimeoutOption,
    WaitFlag,
    YesFlag,
    number_option,
    timeout_option,
)
from streamlog.cli.output import OutputFormat, OutputOption, format_count, print_result
from streamlog.cli.target import TargetCluster
from streamlog.model.command_failure import CommandFailed
from streamlog.tools.operations.restart_safety import maintenance_refusal
from streamlog.tools.operations.selection import NodeSelection, select_nodes
from streamlog.tools.operations.trackers import WATCH_HINT, DrainTracker, find_node, join_node_ids

if TYPE_CHECKING:
    from streamlog.client import Admin, ClusterDescription, NodeDescription, PartitionDescription


class MaintenanceSwitch(StrEnum):
    """The argument that starts or ends maintenance."""

    ON = "on"
    OFF = "off"


async def drain_node(
    admin: Admin,
    node: NodeOrHostArgument,
    replacement: Annotated[
        int,
        number_option(
            "--replacement",
            low=0,
            high=ID_MAX,
            metavar="NODE",
            meaning="The node that takes over all replicas. 0 lets the cluster choose.",
        ),
    ] = 0,
    force: ForceFlag = False,
    wait: WaitFlag = True,
    timeout: TimeoutOption = None,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Move all replicas off a node or a host.

    The node receives no new replicas, and other nodes take over its leadership. Its replicas move a
    few at a time. They are copied from the leaders, so the node itself may be down. Clients are not
    interrupted. When the node is empty, 'streamlog node remove' can remove it.
    """
    node_selection = await select_nodes(admin, node)
    with with_error_advice(
        MAJORITY_AT_RISK="'streamlog cluster status' shows which nodes are down; move force-recovered "
        "partitions first ('streamlog partition move --force')"
    ):
        replica_count = await admin.drain_node(
            node_selection.first,
            replacement_node_id=replacement,
            force=force,
            validate_only=dry_run,
            whole_host=node_selection.is_host,
        )
    should_wait = wait and not dry_run
    if should_wait:
        await poll_until_done(
            DrainTracker(admin, *node_selection.node_ids).poll_progress,
            timeout_s=timeout,
            afterwards=WATCH_HINT,
        )
    has_controller = any(
        description.controller
        for description in await _describe_selected_nodes(admin, node_selection)
    )
    replicas_text = format_count(replica_count, "replica")
    if dry_run:
        text = f"{node_selection} would give away {replicas_text}"
    elif not wait:
        text = f"{node_selection} gives away {replicas_text}; watch it: streamlog partition moves"
    elif node_selection.is_host:
        first_step = "choose other controllers, and then " if has_controller else ""
        text = (
            f"{node_selection} is empty: it gave away {replicas_text}; to forget it, {first_step}run 'streamlog node"
            f" remove' for each of the nodes {join_node_ids(node_selection.node_ids)}"
        )
    elif has_controller:
        text = (
            f"{node_selection} is empty: it gave away {replicas_text}; it is a controller still: streamlog"
            " cluster controllers NODE ..."
        )
    else:
        text = f"{node_selection} is empty: it gave away {replicas_text}; to forget it: streamlog node remove {node}"
    print_result(
        text,
        {
            **node_selection.fields,
            "condition": "draining",
            "replicas": 0 if should_wait else replica_count,
            "given_away": replica_count if should_wait else None,
            "controller": has_controller,
            "dry_run": dry_run,
        },
        output,
    )


async def undrain_node(
    admin: Admin,
    node: NodeOrHostArgument,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Return a drained node or host to service.

    Its replicas do not move back automatically. Run 'streamlog cluster rebalance' to spread
    replicas again.
    """
    await _return_to_service(admin, await select_nodes(admin, node), "draining", dry_run, output)


async def set_maintenance(
    admin: Admin,
    node: NodeOrHostArgument,
    switch: Annotated[
        MaintenanceSwitch,
        typer.Argument(metavar="on|off", help="Start or end the maintenance.", show_default=False),
    ],
    force: ForceFlag = False,
    wait: WaitFlag = True,
    timeout: Annotated[
        int,
        timeout_option(
            "How long to wait for other nodes to take over leadership before exiting with code 1."
        ),
    ] = 60,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Prepare a node or a host for a temporary stop.

    The node keeps its replicas, hands over its leadership, and receives new replicas only as a
    last resort. It can
    then be stopped. The command is refused if a partition or the metadata would have no majority
    without this node and the others in maintenance.

    If the node is already in maintenance, the command reports whether it can be stopped now, and
    exits with code 1 if it cannot.
    """
    node_selection = await select_nodes(admin, node)
    if switch is MaintenanceSwitch.OFF:
        await _return_to_service(admin, node_selection, "maintenance", dry_run, output)
        return

    with with_error_advice():
        await admin.begin_maintenance(
            node_selection.first,
            force=force,
            validate_only=dry_run,
            whole_host=node_selection.is_host,
        )
    text = f"{node_selection} {'could be' if dry_run else 'is'} in maintenance"
    if wait and not dry_run:
        with with_error_advice(PERMISSION_DENIED=WAIT_DENIED_ADVICE):
            await poll_until_done(
                lambda: _describe_first_remaining_leader(admin, node_selection),
                timeout_s=timeout,
                afterwards="if it stops now, other nodes take over after an election",
            )
        if not force:
            await poll_until_done(
                lambda: check_safe_to_stop(admin, node_selection),
                timeout_s=timeout,
                afterwards="run the command again",
            )
        text += " and has handed over its leaderships as far as possible; it may be stopped"
    print_result(
        text, {**node_selection.fields, "condition": "maintenance", "dry_run": dry_run}, output
    )


async def check_safe_to_stop(admin: Admin, nodes: NodeSelection) -> None:
    """Raise CommandFailed if it is unsafe to stop these nodes, which are already in maintenance.

    Their maintenance may have started long ago, and other nodes may have failed since. May also raise
    ClientError.
    """
    risk = await maintenance_refusal(admin, nodes)
    if risk is not None:
        raise CommandFailed(f"{nodes} is in maintenance, and must not be stopped now: {risk}")


async def _describe_selected_nodes(admin: Admin, nodes: NodeSelection) -> list[NodeDescription]:
    cluster = await admin.describe_cluster()
    return [node for node in cluster.nodes if node.node_id in nodes.node_ids]


async def _describe_first_remaining_leader(admin: Admin, nodes: NodeSelection) -> str | None:
    """Return a text that says what the first of the selected nodes with remaining leaderships still leads.

    Return None if all of the nodes have handed over their leadership of partitions and the metadata.
    """
    for node_id in nodes.node_ids:
        if leadership_text := await _describe_remaining_leadership(admin, node_id):
            return leadership_text
    return None


async def _describe_remaining_leadership(admin: Admin, node_id: int) -> str | None:
    """Return a text that lists the partitions and metadata that the node still leads, or None.

    A partition or the metadata is listed only if another active node could become its leader.
    """
    from streamlog.client import NodeCondition

    cluster = await admin.describe_cluster()
    node = find_node(cluster, node_id)
    if node is None or not node.live:
        return None
    active_node_ids = {
        other_node.node_id
        for other_node in cluster.nodes
        if other_node.live and other_node.condition is NodeCondition.ACTIVE
    }

    def others(partition: PartitionDescription) -> set[int]:
        return active_node_ids & set(partition.replica_node_ids) - {node_id}

    node_report = await admin.describe_node(node.address)
    led_partitions = [
        (replica.topic, replica.partition)
        for replica in node_report.replicas
        if replica.role == "leader"
    ]
    remaining_leaderships = []
    for topic in dict.fromkeys(topic for topic, _ in led_partitions):
        partitions = (await admin.describe_topic(topic)).partitions
        remaining_leaderships += [
            f"{topic}/{partition.partition}"
            for partition in partitions
            if (topic, partition.partition) in led_partitions and others(partition)
        ]
    other_voter_ids = active_node_ids & set(cluster.metadata_voter_node_ids) - {node_id}
    if cluster.metadata_leader_node_id == node_id and other_voter_ids:
        remaining_leaderships.append("the metadata")
    return (
        f"it still leads {len(remaining_leaderships)}: {', '.join(remaining_leaderships[:3])}"
        if remaining_leaderships
        else None
    )


async def _return_to_service(
    admin: Admin, nodes: NodeSelection, ended_condition: str, dry_run: bool, output: OutputFormat
) -> None:
    """End the nodes' drain or maintenance, whichever `ended_condition` names, and print the result.

    Raises CommandFailed if asked to end a drain while the nodes are in maintenance, or the reverse.
    """
    with with_error_advice():
        await admin.return_to_service(nodes.first, validate_only=True)
        conditions = [
            str(description.condition)
            for description in await _describe_selected_nodes(admin, nodes)
        ]
        current_condition = next(
            (condition for condition in ("maintenance", "draining") if condition in conditions),
            "active",
        )
        if current_condition not in {ended_condition, "active"}:
            command = "undrain" if current_condition == "draining" else "maintenance"
            raise CommandFailed(
                f"{nodes} is not {_node_condition_text(ended_condition)}, it is {_node_condition_text(current_condition)}:"
                f" streamlog node {command} {nodes.host or nodes.first}{'' if command == 'undrain' else ' off'}"
            )
        await admin.return_to_service(nodes.first, validate_only=dry_run, whole_host=nodes.is_host)
    has_changed = current_condition == ended_condition
    verb = "would be" if dry_run else "is"
    text = f"{nodes} {verb} in service {'again' if has_changed else 'as it was'}"
    print_result(
        text,
        {**nodes.fields, "condition": "active", "changed": has_changed, "dry_run": dry_run},
        output,
    )


def _node_condition_text(condition: str) -> str:
    return "drained" if condition == "draining" else f"in {condition}"


async def remove_node(
    admin: Admin,
    target: TargetCluster,
    node: NodeIdArgument,
    yes: YesFlag = False,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Permanently remove an empty node.

    Its id can never be used again. To rejoin, the machine needs an empty data directory and an
    unused id. The command is refused while the node holds replicas (see 'streamlog node drain') or
    is a controller (see 'streamlog cluster controllers'). The node's process exits within seconds,
    so make sure that nothing restarts it.
    """
    with with_error_advice(
        NODE_IN_USE=f"'streamlog node drain {node}' empties a node, 'streamlog cluster controllers"
        " NODE ...' names other controllers and waits until they vote"
    ):
        await admin.remove_node(node, validate_only=True)
        warning = _sibling_directory_warning(await admin.describe_cluster(), node)
        if not dry_run:
            await confirm(f"permanently remove node {node} of {target.bootstrap}?", yes=yes)
            await admin.remove_node(node)
    print_result(
        f"node {node} could be removed"
        if dry_run
        else f"node {node} is removed: keep its process stopped, its data directory can be deleted{warning}",
        {"node": node, "dry_run": dry_run},
        output,
    )


def _sibling_directory_warning(cluster_description: ClusterDescription, node_id: int) -> str:
    """Return a warning if the node's data directory may contain the data of other nodes on its host."""
    node = find_node(cluster_description, node_id)
    if (
        node is None
        or not node.host
        or sum(other_node.host == node.host for other_node in cluster_description.nodes) == 1
    ):
        return ""
    return f", unless it contains the directories (node-ID) of other nodes of {node.host}"
