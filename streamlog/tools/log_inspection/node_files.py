"""Checks the small files of a node: its identity, its local state and its checkpoints."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from google.protobuf.message import DecodeError

from replication.errors import StorageFailed
from streamlog.cluster import local_state
from streamlog.cluster.local_state import LocalState, LocalStateFile
from streamlog.storage import checkpoint, identity
from streamlog.storage.identity import DataDirectoryIdentity, IdentityRefused, load_identity
from streamlog.storage.sealed_file import UnknownVersion
from streamlog.storage.v1 import storage_pb2
from streamlog.tools.log_inspection.finding import (
    NEWER_VERSION_ADVICE,
    FileCheckStatus,
    FileFindings,
    file_error_text,
)
from streamlog.tools.log_inspection.overlay_disk import OverlayDisk


async def check_node_identity(
    disk: OverlayDisk, findings: FileFindings
) -> DataDirectoryIdentity | None:
    """Check the node's identity file, and return its content, or None if it is missing or damaged."""
    try:
        node_identity = await load_identity(disk)
    except (IdentityRefused, OSError) as error:
        findings.add_node_file_damage(identity.PATH, file_error_text(error))
        return None
    if node_identity is None:
        findings.add_node_file_damage(identity.PATH, "is missing")
    else:
        findings.note(
            identity.PATH,
            f"node {node_identity.node_id} of cluster {node_identity.cluster_id:032x}",
        )
    return node_identity


async def check_local_state(
    disk: OverlayDisk, node_identity: DataDirectoryIdentity | None, findings: FileFindings
) -> LocalState | None:
    """Check the file that records the node's cluster and which replicas the node has created.

    Return its content, or None if it is unusable.
    """
    path = local_state.PATH
    state_file = LocalStateFile(disk)
    try:
        await state_file.load()
    except DecodeError as error:
        findings.add_node_file_damage(path, f"can not be parsed: {error}")
        return None
    except (StorageFailed, OSError) as error:
        findings.add_node_file_damage(
            path, file_error_text(error).removesuffix(f". {local_state.RECOVERY_ADVICE}")
        )
        return None
    state = state_file.state
    bootstrap_record = state_file.state.bootstrap_record
    cluster_id = node_identity.cluster_id if node_identity is not None else 0
    if bootstrap_record is None and cluster_id == 0:
        findings.note(path, "the node belongs to no cluster yet")
    elif bootstrap_record is None:
        findings.add_node_file_damage(
            path, f"is missing, but the node is of cluster {cluster_id:032x}"
        )
        return None
    elif cluster_id not in {0, bootstrap_record.cluster_id}:
        cluster_mismatch_text = f"is of cluster {bootstrap_record.cluster_id:032x}"
        findings.add_node_file_damage(
            path, f"{cluster_mismatch_text}, the node of cluster {cluster_id:032x}"
        )
        return None
    else:
        findings.note(path, f"replicas up to metadata offset {state.created_through}")
    return state


async def check_checkpoints(
    root: Path,
    on_read: Callable[[int], None],
    node_identity: DataDirectoryIdentity | None,
    findings: FileFindings,
) -> list[storage_pb2.Checkpoint]:
    """Check the node's checkpoint files, and return the valid ones, newest first.

    The node's recovery starts from the newest valid checkpoint.
    """
    directory_id = node_identity.directory_id if node_identity is not None else None
    valid_checkpoints: list[storage_pb2.Checkpoint] = []
    damaged_files: list[tuple[str, str]] = []
    names = await OverlayDisk(root).list_directory(checkpoint.DIRECTORY)
    for name in reversed(names):
        path = f"{checkpoint.DIRECTORY}/{name}"
        disk = OverlayDisk(root, on_read)
        try:
            for other_name in names:
                if other_name != name and other_name.endswith(".checkpoint"):
                    await disk.remove(f"{checkpoint.DIRECTORY}/{other_name}")
            loaded_checkpoint = (await checkpoint.load_newest(disk, directory_id)).message
        except UnknownVersion as error:
            findings.add_damage(path, error.detail, NEWER_VERSION_ADVICE)
        except (StorageFailed, OSError) as error:
            description = file_error_text(error)
            damaged_files.append((path, description.partition(f"{path}: ")[2] or description))
        else:
            if loaded_checkpoint is not None:
                valid_checkpoints.append(loaded_checkpoint)
                description = f"logs {len(loaded_checkpoint.groups)}, journal up to LSN {loaded_checkpoint.begin_lsn}"
                findings.note(path, description + (", clean stop" * loaded_checkpoint.clean_stop))
            elif name.endswith(".tmp"):
                findings.note(path, "was being written", FileCheckStatus.NORMAL)
            else:
                findings.note(path, "no checkpoint", FileCheckStatus.FOREIGN)
    for path, description in damaged_files:
        if valid_checkpoints:
            findings.note(
                path, f"{description}; the node begins with the other one", FileCheckStatus.REBUILT
            )
        else:
            findings.add_node_file_damage(path, description)
    return valid_checkpoints
