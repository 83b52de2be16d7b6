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
"""A function that waits for a tracker to finish. The string is the advice for a timeout."""


async def plan_replacement(admin: Admin, old: int, new: int) -> list[str]:
    """Describe the remaining steps for replacing node `old` with `new`, without running them.

    Raises ClientError or CommandFailed.
    """
    cluster = await admin.describe_cluster()
    if find_node(cluster, old) is None:
        await admin.remove_node(old, validate_only=True)
        return [f"node {old} is removed already"]
    if find_node(cluster, new) is None:
        controllers = controllers_setting(cluster, controllers_of(cluster))
        raise CommandFailed(
            f"node {new} is not registered; start it with an empty data directory: streamlog"
            f" server --node-id {new} --controllers {controllers}"
        )
    steps = []
    if wanted := _controllers_after_replacement(cluster, old, new):
        await admin.set_controllers(wanted, validate_only=True)
        steps.append(f"would make node {new} a controller in the place of node {old}")
    replica_count = await admin.drain_node(old, replacement_node_id=new, validate_only=True)
    return [
        *steps,
        f"would let node {new} take over {format_count(replica_count, 'replica')}",
        f"would remove node {old}",
    ]


async def run_replacement(
    admin: Admin, old: int, new: int, wait: WaitForTracker, note: NoteCallback
) -> AsyncIterator[str]:
    """Replace node `old` with `new`, and yield a line of text for each completed step.

    Steps that an earlier run completed are skipped. Raises ClientError or CommandFailed.
    """
    cluster = await admin.describe_cluster()
    if find_node(cluster, old) is None:
        yield f"node {old} is removed already"
        return
    wanted = _controllers_after_replacement(cluster, old, new)
    if wanted:
        await admin.set_controllers(wanted)
        yield f"node {new} is a controller in the place of node {old}"
        note(reconfigure_instructions(controllers_setting(cluster, wanted)))
    # Wait even if an interrupted run made the change. The old node may be needed until it is
    # complete.
    await wait(VoterTracker(admin, wanted or controllers_of(cluster)), RESUME_HINT)
    replica_count = await admin.drain_node(old, replacement_node_id=new)
    await wait(DrainTracker(admin, old), f"{WATCH_HINT}; then {RESUME_HINT}")
    yield f"node {new} took over {format_count(replica_count, 'replica')}"
    await admin.remove_node(old)
    yield f"node {old} is removed; if its process runs, stop it"


def _controllers_after_replacement(cluster: ClusterDescription, old: int, new: int) -> list[int]:
    """Return the controllers with `new` in place of `old`, or [] if `old` is not a controller."""
    present = controllers_of(cluster)
    return sorted({new, *present} - {old}) if old in present else []
