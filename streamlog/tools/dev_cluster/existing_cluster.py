"""Examines the cluster that an earlier `streamlog dev` left in a directory.

This happens before any node starts. Nodes without a majority would only wait, and nodes on another
node's files would exit with just a line in their log.
"""

from __future__ import annotations

import asyncio
import shlex
from pathlib import Path
from typing import Final

from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.text import format_count
from streamlog.tools.reporting import NoteCallback

IDENTITY_FILE: Final = "node.identity"
OTHER_DIRECTORY_HINT: Final = "use another directory for a new cluster"


def nodes_to_start(directory: Path, requested_count: int | None, note: NoteCallback) -> int | None:
    """Return how many nodes to start: `requested_count`, or else as many as the directory's cluster has.

    Return None if neither gives a number. Raises CommandFailed if the cluster is running, if
    `requested_count` nodes are not a majority of its controllers, or if the directory holds something other
    than a cluster.
    """
    if directory.exists() and not directory.is_dir():
        raise CommandFailed(f"{directory} is a file, not a directory", EXIT_USAGE)
    if (directory / IDENTITY_FILE).exists():
        raise CommandFailed(_wrong_directory_message(directory), EXIT_USAGE)
    node_ids = sorted(
        int(node_id_text)
        for path in directory.glob(f"node-*/{IDENTITY_FILE}")
        if (node_id_text := path.parent.name.removeprefix("node-")).isdecimal()
    )
    if not node_ids:
        return requested_count
    for node_id in node_ids:
        _refuse_if_running(directory, node_id)
    node_count = requested_count or node_ids[-1]
    highest_node_id = node_ids[-1]
    controllers = asyncio.run(_initial_controllers(directory, node_ids))
    if controllers and 2 * sum(node <= node_count for node in controllers) <= len(controllers):
        raise CommandFailed(
            f"{directory} holds a cluster of {len(node_ids)} nodes, which needs a majority of nodes"
            f" {', '.join(map(str, controllers))}: leave --nodes out, or take --nodes {highest_node_id};"
            f" {OTHER_DIRECTORY_HINT}",
            EXIT_USAGE,
        )
    if node_count < highest_node_id:
        skipped_nodes_text = ", ".join(str(node) for node in node_ids if node > node_count)
        note(f"the cluster has {len(node_ids)} nodes; these will not start: {skipped_nodes_text}")
    elif node_count > highest_node_id:
        note(
            f"the cluster had {format_count(len(node_ids), 'node')}, others join it; its topics stay"
            " where they are ('streamlog cluster rebalance')"
        )
    return node_count


def should_start_secure(directory: Path, *, requested: bool) -> bool:
    """Return whether to start a secured cluster. An existing cluster stays secured or unsecured.

    Raises CommandFailed if the user asked to secure an existing unsecured cluster.
    """
    if not any(directory.glob(f"node-*/{IDENTITY_FILE}")):
        return requested
    is_secured = (directory / "admin.password").exists() or any(directory.glob("node-*.audit"))
    if requested and not is_secured:
        raise CommandFailed(
            f"{directory} holds an unsecured cluster: leave --secure out; {OTHER_DIRECTORY_HINT}",
            EXIT_USAGE,
        )
    return is_secured


def refuse_cluster_directory(directory: Path) -> None:
    """Raise CommandFailed if a single node is about to start in a directory of `streamlog dev`."""
    if any(directory.glob(f"node-1/{IDENTITY_FILE}")) and not (directory / IDENTITY_FILE).exists():
        raise CommandFailed(
            f"{directory} holds the nodes of a cluster: streamlog dev --data-dir"
            f" {shlex.quote(str(directory))}",
            EXIT_USAGE,
        )


def _wrong_directory_message(directory: Path) -> str:
    if directory.name.startswith("node-") and directory.with_suffix(".log").exists():
        return (
            f"{directory} is one node of a cluster: streamlog dev --data-dir"
            f" {shlex.quote(str(directory.parent))}"
        )
    return (
        f"{directory} is the data directory of a single node: streamlog server --data-dir"
        f" {shlex.quote(str(directory))}; {OTHER_DIRECTORY_HINT}"
    )


def _refuse_if_running(directory: Path, node_id: int) -> None:
    from streamlog.tools.log_inspection.data_directory import lock_data_directory

    try:
        with lock_data_directory(directory / f"node-{node_id}"):
            return
    except OSError as error:
        raise CommandFailed(
            f"cannot use the cluster in {directory}: {error.strerror} ({error.filename})",
            EXIT_USAGE,
        ) from error
    except CommandFailed as error:
        raise CommandFailed(
            f"a cluster runs in {directory} already (node {node_id}); stop it where it runs, with"
            f" Ctrl-C, or use it; {OTHER_DIRECTORY_HINT}",
            EXIT_USAGE,
        ) from error


async def _initial_controllers(directory: Path, node_ids: list[int]) -> list[int]:
    """Return the node ids of the cluster's initial controllers, or [] if no node's state is readable.

    The ids come from the first node whose state is readable. A node with damaged files reports that
    itself when it starts.
    """
    from replication.errors import StorageFailed
    from streamlog.cluster.local_state import LocalStateFile
    from streamlog.tools.log_inspection.overlay_disk import OverlayDisk

    for node_id in node_ids:
        state_file = LocalStateFile(OverlayDisk(directory / f"node-{node_id}"))
        try:
            await state_file.load()
        except (StorageFailed, OSError):
            continue
        if state_file.state.bootstrap_record is not None:
            voters = state_file.state.bootstrap_record.membership.voters
            return sorted(replica.node_id for replica in voters)
    return []
