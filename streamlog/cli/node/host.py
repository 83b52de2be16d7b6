"""The part of `streamlog server` that runs several nodes under a supervisor.

Each node is the same command with the hidden option `--process-index`. It reads the host's
configuration itself, also on SIGHUP, and derives its own settings from that.
"""

from __future__ import annotations

import asyncio
import logging
import os
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from streamlog.cli import entry
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.errors import StreamlogError
from streamlog.model.settings.node import NODE_SETTINGS, NodeConfig
from streamlog.model.settings.setting import BooleanSetting
from streamlog.node.process.host_plan import has_node_identity, node_data_directory, plan_host_nodes
from streamlog.node.process.resolved_settings import (
    file_problems_of_additional_nodes,
    resolve_settings,
)
from streamlog.node.process.setting_names import setting_flag

_HOST_WIDE_SETTINGS: Final = (
    "node.id",
    "host.name",
    "processes",
    "process.node.ids",
    "process.port.step",
)
"""The settings that all nodes on one host must agree on.

A node that the supervisor restarts keeps their original values, even if the configuration changed.
"""

_LOG = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class ServerInvocation:
    """The options with which `streamlog server` was called."""

    settings: Mapping[str, str]
    file: Path | None
    data_directory: Path
    log_format: str
    log_level: str
    stop_with_input: bool

    def read_config(self) -> NodeConfig:
        """Merge the options, environment variables and configuration file again. Raises CommandFailed."""
        return resolve_settings(self.settings, os.environ, self.file).config

    def plan_node_configs(self, host_config: NodeConfig) -> list[NodeConfig]:
        """Derive the settings of each node to run on this host from the host's. Raises CommandFailed."""
        try:
            return plan_host_nodes(host_config, self.data_directory)
        except StreamlogError as error:
            raise CommandFailed(error.message, EXIT_USAGE) from error
        except OSError as error:
            raise CommandFailed(f"cannot read {error.filename}: {error.strerror}") from error


def run_supervised_nodes(
    invocation: ServerInvocation, host: NodeConfig, nodes: Sequence[NodeConfig]
) -> None:
    """Run each node of this host as a child process, until a signal stops them. Raises CommandFailed."""
    from streamlog.adapters import process
    from streamlog.node.process.logs import ProcessLogging
    from streamlog.node.process.supervisor import NodeSupervisor, SupervisedNode

    if invocation.file and (not invocation.file.is_file() or invocation.file == Path("/dev/stdin")):
        reason = "each of several processes reads the configuration"
        raise CommandFailed(
            f"{invocation.file} must be a regular file, because {reason}", EXIT_USAGE
        )
    if problems := file_problems_of_additional_nodes(nodes):
        raise CommandFailed(problems[0], EXIT_USAGE)
    command = _common_command_line(invocation, nodes)
    children = []
    for index, node in enumerate(nodes):
        directory = node_data_directory(invocation.data_directory, index, node.node_id)
        node_command = [*command, f"--process-index={index}", f"--data-dir={directory}"]
        children.append(
            SupervisedNode(
                node.node_id,
                node_command,
                directory,
                index > 0 and not has_node_identity(directory),
            )
        )

    def reload(supervisor: NodeSupervisor) -> None:
        try:
            reloaded_config = invocation.read_config()
        except CommandFailed:
            reloaded_config = host  # The nodes log the error, and still reload their certificates.
        if changed_keys := [
            key for key in _HOST_WIDE_SETTINGS if reloaded_config[key] != host[key]
        ]:
            changed_settings = {
                key: NODE_SETTINGS[key].format(reloaded_config[key]) for key in changed_keys
            }
            _LOG.warning("settings_need_restart", extra={"settings": changed_settings})
        supervisor.reload(reloaded_config.shutdown_handover_ms)

    async def main() -> None:
        stop_event = process.stop_event_for_signals()
        if invocation.stop_with_input:
            process.stop_when_input_closes(stop_event)
        supervisor = NodeSupervisor(children, stop_event, host.shutdown_handover_ms)
        process.on_reload_signal(lambda: reload(supervisor))
        await supervisor.run()

    process_logging = ProcessLogging(invocation.log_format, invocation.log_level, host.node_id)
    try:
        asyncio.run(main())
    finally:
        process_logging.close()


def _common_command_line(
    invocation: ServerInvocation, node_configs: Sequence[NodeConfig]
) -> list[str]:
    """Return the part of the command line that all nodes have in common."""
    settings = {
        **invocation.settings,
        **{key: str(node_configs[0][key]) for key in _HOST_WIDE_SETTINGS},
        "processes": str(len(node_configs)),
        "process.node.ids": ",".join(str(node.node_id) for node in node_configs[1:]),
    }
    command = [sys.executable, "-P", entry.__file__, "server", "--stop-with-input"]
    command += [f"--log-format={invocation.log_format}", f"--log-level={invocation.log_level}"]
    if invocation.file:
        command.append(f"--config={invocation.file}")
    for key, text in settings.items():
        is_boolean_setting = isinstance(NODE_SETTINGS[key], BooleanSetting)
        command.append(setting_flag(key) if is_boolean_setting else f"{setting_flag(key)}={text}")
    return command
