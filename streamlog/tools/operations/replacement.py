"""Replaces a node with another one.

A replacement has three steps. A step that is already done is skipped, so running the command again resumes
it.

1. If the old node is a controller, the new node takes its place as a voter.
2. The old node is drained, and the new node takes over all its replicas.
3. The old node is removed.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from typing import TYPE_CHECKING, Final

from streamlog.model.command_failure import CommandFailed
from streamlog.model.text import format_count
from streamlog.tools.operations.trackers import (
    WATCH_HINT,
    DrainTracker,
    VoterTracker,
    controllers_of,
    controllers_setting,
    find_node,
    reconfigure_instructions,
)
from streamlog.tools.reporting import NoteCallback

if TYPE_CHECKING:
    from streamlog.client import Admin, ClusterDescription

RESUME_HINT: Final = "run the command again to resume"

WaitForTracker = Callable[[VoterTracker | DrainTracker, str], Awaitable[None]]
"""An async function that waits until a change of controllers or a drain has finished.

Its arguments are the tracker that polls the change, and the advice to show after a timeout.
"""


async def plan_replacement(admin: Admin, old_node_id: int, new_node_id: int) -> list[str]:
    """Describe the remaining steps for replacing node `old_node_id` with `new_node_id`, without running them.

    Raises ClientError or CommandFailed.
    """
    cluster = await admin.describe_cluster()
    if find_node(cluster, old_node_id) is None:
        await admin.remove_node(old_node_id, validate_only=True)
        return [f"node {old_node_id} is removed already"]
    if find_node(cluster, new_node_id) is None:
        controllers = controllers_setting(cluster, controllers_of(cluster))
        raise CommandFailed(
            f"node {new_node_id} is not registered; start it with an empty data directory: streamlog"
            f" server --node-id {new_node_id} --controllers {controllers}"
        )
    steps = []
    if new_controllers := _controllers_after_replacement(cluster, old_node_id, new_node_id):
        await admin.set_controllers(new_controllers, validate_only=True)
        steps.append(
            f"would make node {new_node_id} a controller in the place of node {old_node_id}"
        )
    replica_count = await admin.drain_node(
        old_node_id, replacement_node_id=new_node_id, validate_only=True
    )
    return [
        *steps,
        f"would let node {new_node_id} take over {format_count(replica_count, 'replica')}",
        f"would remove node {old_node_id}",
    ]


async def run_replacement(
    admin: Admin,
    old_node_id: int,
    new_node_id: int,
    wait_for_tracker: WaitForTracker,
    notify_user: NoteCallback,
) -> AsyncIterator[str]:
    """Replace node `old_node_id` with `new_node_id`, and yield a line of text for each completed step.

    Steps that an earlier run completed are skipped. Raises ClientError or CommandFailed.
    """
    cluster = await admin.describe_cluster()
    if find_node(cluster, old_node_id) is None:
        yield f"node {old_node_id} is removed already"
        return
    new_controllers = _controllers_after_replacement(cluster, old_node_id, new_node_id)
    if new_controllers:
        await admin.set_controllers(new_controllers)
        yield f"node {new_node_id} is a controller in the place of node {old_node_id}"
        notify_user(reconfigure_instructions(controllers_setting(cluster, new_controllers)))
    # Wait even if an interrupted run made the change. The old node may be needed until it is
    # complete.
    await wait_for_tracker(
        VoterTracker(admin, new_controllers or controllers_of(cluster)), RESUME_HINT
    )
    replica_count = await admin.drain_node(old_node_id, replacement_node_id=new_node_id)
    await wait_for_tracker(DrainTracker(admin, old_node_id), f"{WATCH_HINT}; then {RESUME_HINT}")
    yield f"node {new_node_id} took over {format_count(replica_count, 'replica')}"
    await admin.remove_node(old_node_id)
    yield f"node {old_node_id} is removed; if its process runs, stop it"


def _controllers_after_replacement(
    cluster: ClusterDescription, old_node_id: int, new_node_id: int
) -> list[int]:
    """Return the controllers with `new_node_id` in place of `old_node_id`, or [] if `old_node_id` is not a controller."""
    current_controllers = controllers_of(cluster)
    return (
        sorted({new_node_id, *current_controllers} - {old_node_id})
        if old_node_id in current_controllers
        else []
    )
