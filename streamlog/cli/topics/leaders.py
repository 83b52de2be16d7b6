"""Waits until new partitions have leaders, and warns about replicas on nodes that are down."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.operators.waiting import poll_until_done
from streamlog.cli.options import timeout_option
from streamlog.cli.output import format_count, print_note

if TYPE_CHECKING:
    from streamlog.client import Admin, TopicDescription

LEADERS_TIMEOUT_S: Final = 30
TIMEOUT_ADVICE: Final = (
    "the partitions were created, and will get leaders when a majority of their nodes is "
    "running; see 'streamlog cluster status'"
)

LeadersWaitFlag = Annotated[
    bool,
    typer.Option(
        "--wait/--no-wait", help="Wait until every partition has a leader, or return at once."
    ),
]
LeadersTimeoutOption = Annotated[
    int, timeout_option("How long to wait for leaders before exiting with code 1.")
]


async def note_dead_nodes(admin: Admin, topic: TopicDescription) -> None:
    """Print a note if some of the topic's replicas are on nodes that are down."""
    from streamlog.client import PermissionDenied

    try:
        dead_node_ids = {
            node.node_id for node in (await admin.describe_cluster()).nodes if not node.live
        }
    except PermissionDenied:
        return
    affected_partitions = [
        partition
        for partition in topic.partitions
        if dead_node_ids.intersection(partition.replica_node_ids)
    ]
    if affected_partitions:
        dead_replica_nodes = sorted(
            {node for partition in affected_partitions for node in partition.replica_node_ids}
            & dead_node_ids
        )
        print_note(
            f"{len(affected_partitions)} of {format_count(len(topic.partitions), 'partition')} lack "
            "a live replica for now and tolerate fewer failures, because too few nodes "
            f"are up (down: {', '.join(map(str, dead_replica_nodes))}); those nodes get their copies "
            "when they return"
        )


async def await_leaders(admin: Admin, topic: TopicDescription, timeout_s: int) -> None:
    """Wait until every partition has a leader. Raises CommandFailed or ClientError."""
    from streamlog.client import PermissionDenied

    async def poll_leaderless() -> str | None:
        current_partitions = (await admin.describe_topic(topic.name)).partitions
        with_leader_count = sum(partition.leader_node_id != 0 for partition in current_partitions)
        # A node that is asked may not know of the newest partitions yet.
        leaderless_count = len(topic.partitions) - with_leader_count
        if leaderless_count <= 0:
            return None
        return f"{leaderless_count} of {format_count(len(topic.partitions), 'partition')} without a leader"

    try:
        await poll_until_done(poll_leaderless, timeout_s=timeout_s, afterwards=TIMEOUT_ADVICE)
    except PermissionDenied as error:
        print_note(f"not waiting for leaders: {error.message}")
