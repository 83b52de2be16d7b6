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
"""Sets the minimum when a host-wide limit, such as a buffer size, is divided among its nodes.

Dividing never takes a node's share below the setting's default divided by this number.
"""
EXIT_REMOVED: Final = 4
"""The exit code with which a node notifies its supervisor that the cluster has removed it."""
_IDENTITY_FILE: Final = "node.identity"


def plan_host_nodes(host_config: NodeConfig, data_directory: Path) -> list[NodeConfig]:
    """Return the settings of each node to run on this host, given the nodes that already have data here.

    Raises OSError, or StreamlogError if the settings are invalid or leave out a node that has data.
    """
    has_data_by_node_id = {
        int(node_id_text): _has_data(path)
        for path in sorted(data_directory.glob("node-*"))
        if (node_id_text := path.name.removeprefix("node-")).isdecimal()
    }
    if host_config.processes == AUTO and not host_config.process_node_ids:
        node_ids = default_node_ids(host_config.node_id, PROCESSES_MAX)
        if stored_node_indexes := [
            index for index, node_id in enumerate(node_ids) if node_id in has_data_by_node_id
        ]:
            host_config = replace(host_config, processes=str(max(stored_node_indexes) + 1))
    node_configs = derive_node_configs(host_config)
    node_ids = [node_config.node_id for node_config in node_configs]
    for node_id, has_data in has_data_by_node_id.items():
        if has_data and node_id not in node_ids:
            setting_key = "process.node.ids" if host_config.process_node_ids else "processes"
            raise invalid_value_error(
                setting_key,
                NODE_SETTINGS[setting_key].format(host_config[setting_key]),
                f"node {node_id} has data on this host and would not run. Keep the previous"
                f" settings, or, once that node is drained and removed, delete"
                f" {data_directory / f'node-{node_id}'}",
            )
    for node in node_configs[1:]:
        if node.is_controller and not has_data_by_node_id.get(node.node_id):
            raise invalid_value_error(
                "controllers",
                NODE_SETTINGS["controllers"].format(host_config.controllers),
                f"of the new nodes of a host, only the first ({host_config.node_id}) can be a controller",
            )
    return node_configs


def derive_node_configs(host_config: NodeConfig) -> list[NodeConfig]:
    """Derive the settings of each node process from the settings of the whole host.

    Raises StreamlogError(INVALID_CONFIG).
    """
    node_ids = _node_ids(host_config)
    if len(node_ids) == 1:
        return [host_config]
    _check_ports(host_config, len(node_ids))
    per_node_limits: dict[str, Any] = {
        field_name_of(key): _per_node_share_of_setting(host_config, key, len(node_ids))
        for key in HOST_BUDGET_SETTINGS
    }
    host_name = host_config.host_name or f"host-{host_config.node_id}"
    first_node_config = replace(
        host_config, host_name=host_name, processes="1", process_node_ids=(), **per_node_limits
    )
    return [
        first_node_config,
        *(
            _additional_node_config(first_node_config, index, node_ids[index])
            for index in range(1, len(node_ids))
        ),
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
        path.name not in (_IDENTITY_FILE, "lock") for path in directory.iterdir()
    )


def usable_cores(root: Path = Path("/")) -> int:
    """Return the number of cores that this process's affinity and its cgroups (version 2) allow."""
    core_count = len(os.sched_getaffinity(0))
    own_cgroup = Path()
    with suppress(OSError):
        own_cgroup = Path((root / "proc/self/cgroup").read_text().partition("0::/")[2].strip())
    for cgroup_path in (own_cgroup, *own_cgroup.parents):
        with suppress(OSError, ValueError):  # An unlimited cgroup has no file, or the word "max".
            quota, period = (root / "sys/fs/cgroup" / cgroup_path / "cpu.max").read_text().split()
            core_count = min(core_count, int(quota) // int(period))
    return core_count


def _node_ids(host_config: NodeConfig) -> list[int]:
    if additional_node_ids := host_config.process_node_ids:
        if host_config.node_id in additional_node_ids or host_config.processes not in {
            AUTO,
            str(len(additional_node_ids) + 1),
        }:
            raise invalid_value_error(
                "process.node.ids",
                ",".join(map(str, additional_node_ids)),
                f"one id other than node.id for each process after the first (processes ="
                f" {host_config.processes})",
            )
        return [host_config.node_id, *additional_node_ids]
    if host_config.processes == AUTO:
        process_count = min(max(1, usable_cores() // CORES_PER_PROCESS), PROCESSES_MAX)
    else:
        process_count = int(host_config.processes)
    if process_count > 1 and host_config.node_id >= NODE_ID_STEP:
        allowed_description = (
            f"1 to {NODE_ID_STEP - 1} with several processes, unless process.node.ids is set"
        )
        raise invalid_value_error("node.id", host_config.node_id, allowed_description)
    return default_node_ids(host_config.node_id, process_count)


def _per_node_share_of_setting(host_config: NodeConfig, setting_key: str, node_count: int) -> int:
    minimum_share = min(
        host_config[setting_key], NODE_SETTINGS[setting_key].default // SHARE_DIVISOR_MAX
    )
    return int(max(host_config[setting_key] // node_count, minimum_share))


def _check_ports(host_config: NodeConfig, process_count: int) -> None:
    """Refuse a `process.port.step` that gives two nodes the same port, or a port above the maximum."""
    bind_addresses = [listener.bind for listener in host_config.client_listeners]
    bind_addresses += [host_config.operations_bind or ":0", f":{host_config.peer_port}"]
    port_step = host_config.process_port_step
    for addresses in (
        bind_addresses,
        [listener.advertised for listener in host_config.client_listeners],
    ):
        taken_ports: set[int] = set()
        for first_port in sorted(set(map(port_of, addresses)) - {0}):
            for port in range(first_port, first_port + process_count * port_step, port_step):
                if port in taken_ports or port > PORT_MAX:
                    problem = (
                        "twice" if port in taken_ports else f"although ports end at {PORT_MAX}"
                    )
                    raise invalid_value_error(
                        "process.port.step",
                        port_step,
                        f"{process_count} processes would use port {port} {problem}. Choose another step or"
                        " other ports",
                    )
                taken_ports.add(port)


def _additional_node_config(first_node_config: NodeConfig, index: int, node_id: int) -> NodeConfig:
    """Copy the first node's settings for another node on the host, with its own id, ports and files."""
    port_shift = index * first_node_config.process_port_step

    def shifted(address: str) -> str:
        if not address or not port_of(address):
            return address
        return f"{address.rpartition(':')[0]}:{port_of(address) + port_shift}"

    def peer_tls_path_for_node(first_node_path: str) -> str:
        folder = Path(first_node_path).parent
        if (
            folder.name == f"node-{first_node_config.node_id}"
        ):  # This is the layout of `certs init`.
            folder = folder.parent
        return first_node_path and str(folder / f"node-{node_id}" / Path(first_node_path).name)

    audit_path = Path(first_node_config.audit_file)
    return replace(
        first_node_config,
        node_id=node_id,
        bootstrap=False,
        bind=shifted(first_node_config.bind),
        advertised=shifted(first_node_config.advertised),
        operations_bind=shifted(first_node_config.operations_bind),
        peer_port=first_node_config.peer_port and first_node_config.peer_port + port_shift,
        listeners=tuple(
            replace(listener, bind=shifted(listener.bind), advertised=shifted(listener.advertised))
            for listener in first_node_config.listeners
        ),
        peer_cert_file=peer_tls_path_for_node(first_node_config.peer_cert_file),
        peer_key_file=peer_tls_path_for_node(first_node_config.peer_key_file),
        audit_file=first_node_config.audit_file
        and str(audit_path.parent / f"{audit_path.stem}-{node_id}{audit_path.suffix}"),
    )
