"""Derives the settings and data directories of a host's nodes from the host's settings.

The first node has the configured id, ports, files and data directory, so a node that ran alone
keeps all of them. Each additional node has its own id and ports, and a subdirectory `node-ID`.
These subdirectories are the only record of which nodes the host has.
"""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from streamlog.model.hosts import PORT_MAX
from streamlog.model.settings.address import port_of
from streamlog.model.settings.host import AUTO, NODE_ID_STEP, PROCESSES_MAX, default_node_ids
from streamlog.model.settings.node import NODE_SETTINGS, NodeConfig
from streamlog.model.settings.setting import field_name_of, invalid_value_error

CORES_PER_PROCESS: Final = 2
"""How many cores `processes = auto` allots to each node.

A node's event loop uses one core. Its threads and the kernel's work need part of another.
"""
HOST_BUDGET_SETTINGS: Final = (
    "node.inflight.bytes",
    "fetch.buffer.bytes",
    "publish.buffer.bytes",
    "subscribe.buffer.bytes",
    "cleaner.memory.bytes",
    "journal.file.bytes",
    "disk.reserve.bytes",
    "cleaner.bytes.per.second",
    "scrub.bytes.per.second",
    "move.bytes.per.second",
)
"""The settings that apply to the whole host, and of which each node gets an equal share."""
SHARE_DIVISOR_MAX: Final = 8
"""A node's share of a host budget is never cut below the setting's default divided by this number."""
EXIT_REMOVED: Final = 4
"""The exit code with which a node notifies its supervisor that the cluster has removed it."""
_IDENTITY_FILE: Final = "node.identity"


def plan_host_nodes(host: NodeConfig, data_directory: Path) -> list[NodeConfig]:
    """Return the settings of each node to run on this host, given the nodes that already have data here.

    Raises OSError, or StreamlogError if the settings are invalid or leave out a node that has data.
    """
    stored = {
        int(number): _has_data(path)
        for path in sorted(data_directory.glob("node-*"))
        if (number := path.name.removeprefix("node-")).isdecimal()
    }
    if host.processes == AUTO and not host.process_node_ids:
        ids = default_node_ids(host.node_id, PROCESSES_MAX)
        if kept := [index for index, node_id in enumerate(ids) if node_id in stored]:
            host = replace(host, processes=str(max(kept) + 1))
    nodes = derive_node_configs(host)
    ids = [node.node_id for node in nodes]
    for node_id, has_data in stored.items():
        if has_data and node_id not in ids:
            key = "process.node.ids" if host.process_node_ids else "processes"
            raise invalid_value_error(
                key,
                NODE_SETTINGS[key].format(host[key]),
                f"node {node_id} has data on this host and would not run. Keep the previous"
                f" settings, or, once that node is drained and removed, delete"
                f" {data_directory / f'node-{node_id}'}",
            )
    for node in nodes[1:]:
        if node.is_controller and not stored.get(node.node_id):
            raise invalid_value_error(
                "controllers",
                NODE_SETTINGS["controllers"].format(host.controllers),
                f"of the new nodes of a host, only the first ({host.node_id}) can be a controller",
            )
    return nodes


def derive_node_configs(host: NodeConfig) -> list[NodeConfig]:
    """Derive the settings of each node process from the settings of the whole host.

    Raises StreamlogError(INVALID_CONFIG).
    """
    ids = _node_ids(host)
    if len(ids) == 1:
        return [host]
    _check_ports(host, len(ids))
    shares: dict[str, Any] = {
        field_name_of(key): _per_node_share_of_setting(host, key, len(ids))
        for key in HOST_BUDGET_SETTINGS
    }
    name = host.host_name or f"host-{host.node_id}"
    first = replace(host, host_name=name, processes="1", process_node_ids=(), **shares)
    return [
        first,
        *(_additional_node_config(first, index, ids[index]) for index in range(1, len(ids))),
    ]


def node_data_directory(data_directory: Path, index: int, node_id: int) -> Path:
    """Return a node's data directory: the host's own for index 0, or else its subdirectory `node-ID`."""
    return data_directory / f"node-{node_id}" if index else data_directory


def has_node_identity(directory: Path) -> bool:
    """Return whether a node has ever started in this directory."""
    return (directory / _IDENTITY_FILE).exists()


def _has_data(directory: Path) -> bool:
    """Return whether a data directory holds more than the identity and lock files.

    A node that the cluster has refused leaves only those two files.
    """
    return has_node_identity(directory) and any(
        p.name not in (_IDENTITY_FILE, "lock") for p in directory.iterdir()
    )


def usable_cores(root: Path = Path("/")) -> int:
    """Return the number of cores that this process's affinity and its cgroups (version 2) allow."""
    cores = len(os.sched_getaffinity(0))
    group = Path()
    with suppress(OSError):
        group = Path((root / "proc/self/cgroup").read_text().partition("0::/")[2].strip())
    for each in (group, *group.parents):
        with suppress(OSError, ValueError):  # An unlimited cgroup has no file, or the word "max".
            quota, period = (root / "sys/fs/cgroup" / each / "cpu.max").read_text().split()
            cores = min(cores, int(quota) // int(period))
    return cores


def _node_ids(host: NodeConfig) -> list[int]:
    if listed := host.process_node_ids:
        if host.node_id in listed or host.processes not in {AUTO, str(len(listed) + 1)}:
            raise invalid_value_error(
                "process.node.ids",
                ",".join(map(str, listed)),
                f"one id other than node.id for each process after the first (processes ="
                f" {host.processes})",
            )
        return [host.node_id, *listed]
    if host.processes == AUTO:
        count = min(max(1, usable_cores() // CORES_PER_PROCESS), PROCESSES_MAX)
    else:
        count = int(host.processes)
    if count > 1 and host.node_id >= NODE_ID_STEP:
        allowed = f"1 to {NODE_ID_STEP - 1} with several processes, unless process.node.ids is set"
        raise invalid_value_error("node.id", host.node_id, allowed)
    return default_node_ids(host.node_id, count)


def _per_node_share_of_setting(host: NodeConfig, key: str, count: int) -> int:
    least = min(host[key], NODE_SETTINGS[key].default // SHARE_DIVISOR_MAX)
    return int(max(host[key] // count, least))


def _check_ports(host: NodeConfig, count: int) -> None:
    """Refuse a `process.port.step` that gives two nodes the same port, or a port above the maximum."""
    bound = [each.bind for each in host.client_listeners]
    bound += [host.operations_bind or ":0", f":{host.peer_port}"]
    step = host.process_port_step
    for addresses in (bound, [each.advertised for each in host.client_listeners]):
        taken: set[int] = set()
        for first in sorted(set(map(port_of, addresses)) - {0}):
            for port in range(first, first + count * step, step):
                if port in taken or port > PORT_MAX:
                    why = "twice" if port in taken else f"although ports end at {PORT_MAX}"
                    raise invalid_value_error(
                        "process.port.step",
                        step,
                        f"{count} processes would use port {port} {why}. Choose another step or"
                        " other ports",
                    )
                taken.add(port)


def _additional_node_config(first: NodeConfig, index: int, node_id: int) -> NodeConfig:
    """Copy the first node's settings for another node on the host, with its own id, ports and files."""
    shift = index * first.process_port_step

    def shifted(address: str) -> str:
        if not address or not port_of(address):
            return address
        return f"{address.rpartition(':')[0]}:{port_of(address) + shift}"

    def peer_file(text: str) -> str:
        folder = Path(text).parent
        if folder.name == f"node-{first.node_id}":  # This is the layout of `certs init`.
            folder = folder.parent
        return text and str(folder / f"node-{node_id}" / Path(text).name)

    audit = Path(first.audit_file)
    return replace(
        first,
        node_id=node_id,
        bootstrap=False,
        bind=shifted(first.bind),
        advertised=shifted(first.advertised),
        operations_bind=shifted(first.operations_bind),
        peer_port=first.peer_port and first.peer_port + shift,
        listeners=tuple(
            replace(each, bind=shifted(each.bind), advertised=shifted(each.advertised))
            for each in first.listeners
        ),
        peer_cert_file=peer_file(first.peer_cert_file),
        peer_key_file=peer_file(first.peer_key_file),
        audit_file=first.audit_file and str(audit.parent / f"{audit.stem}-{node_id}{audit.suffix}"),
    )
