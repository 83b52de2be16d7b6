"""The `streamlog server` command, which runs a node, or several, until a signal or a disk failure."""

from __future__ import annotations

import logging
import os
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Annotated, Any

import typer

from streamlog.cli.node.host import ServerInvocation, run_supervised_nodes
from streamlog.cli.node.settings import settings_from_options, with_setting_options
from streamlog.cli.options import format_help_examples
from streamlog.model.command_failure import EXIT_FAILED, EXIT_USAGE, CommandFailed
from streamlog.model.settings.node import NodeConfig
from streamlog.node.process.host_plan import EXIT_REMOVED, derive_node_configs
from streamlog.node.process.resolved_settings import unknown_variable_notes
from streamlog.node.process.setting_names import ENVIRONMENT_PREFIX
from streamlog.tools.dev_cluster.existing_cluster import refuse_cluster_directory

LOG_FORMATS = ("text", "json")
LOG_LEVELS = ("debug", "info", "warning", "error")
DEFAULT_DATA_DIRECTORY = Path("streamlog-data")
STOP_AFTER_FAILURE_S = 30.0
"""How long a failed node may take to stop before the process exits at once.

Without this limit, the shutdown could wait forever for the task that failed.
"""

_LOG = logging.getLogger(__name__)


def register(application: typer.Typer) -> None:
    """Add the `server` command, which has an option for each setting of a node."""
    application.command(
        "server",
        context_settings={"allow_extra_args": True},  # `server` explains them in its error.
        epilog=format_help_examples(
            "streamlog server --new-cluster",
            "streamlog server --node-id 2 --bind 127.0.0.1:9093 --controllers 1@127.0.0.1:9092",
            "streamlog server --config node.toml",
            "streamlog server --config node.toml --processes auto",
        ),
    )(with_setting_options(server))


def server(
    *,
    context: typer.Context,
    data_dir: Annotated[
        Path,
        typer.Option(
            envvar=f"{ENVIRONMENT_PREFIX}DATA_DIR",
            help="Where the node stores its data. The directory is created if it is missing.",
        ),
    ] = DEFAULT_DATA_DIRECTORY,
    config: Annotated[
        Path | None,
        typer.Option(
            envvar=f"{ENVIRONMENT_PREFIX}CONFIG",
            help="TOML file of settings. Options override environment variables, which "
            "override the file.",
        ),
    ] = None,
    log_format: Annotated[
        str, typer.Option(envvar=f"{ENVIRONMENT_PREFIX}LOG_FORMAT", help="text or json.")
    ] = "text",
    log_level: Annotated[
        str,
        typer.Option(
            envvar=f"{ENVIRONMENT_PREFIX}LOG_LEVEL", help="debug, info, warning or error."
        ),
    ] = "info",
    stop_with_input: Annotated[
        bool, typer.Option(help="Stop when standard input ends.", hidden=True)
    ] = False,
    process_index: Annotated[
        int | None, typer.Option(help="Run only this one of the host's nodes.", hidden=True)
    ] = None,
    **settings: Any,
) -> None:
    """Run a node, or several with --processes, until stopped."""
    if context.args:
        raise CommandFailed(
            f"a server takes no argument {context.args[0]!r}: --new-cluster (also called "
            "--bootstrap here) takes no value; to join a cluster, use --controllers "
            "1@HOST:PORT",
            EXIT_USAGE,
        )
    _check_option_value_allowed("--log-format", log_format, LOG_FORMATS)
    refuse_cluster_directory(data_dir)
    _check_option_value_allowed("--log-level", log_level, LOG_LEVELS)
    invocation = ServerInvocation(
        settings_from_options(settings), config, data_dir, log_format, log_level, stop_with_input
    )

    def read() -> NodeConfig:
        host_config = invocation.read_config()
        return (
            host_config
            if process_index is None
            else derive_node_configs(host_config)[process_index]
        )

    initial_config = read()
    if (
        process_index is None
        and len(node_configs := invocation.plan_node_configs(initial_config)) > 1
    ):
        run_supervised_nodes(invocation, initial_config, node_configs)
    else:
        run_node(invocation, initial_config, read, is_supervised=process_index is not None)


def run_node(
    invocation: ServerInvocation,
    config: NodeConfig,
    read: Callable[[], NodeConfig],
    *,
    is_supervised: bool = False,
) -> None:
    """Run the node until it stops. Raises CommandFailed with the reason if it fails.

    `read` returns the current settings. It is called on each SIGHUP.
    """
    # Slow imports come late, so that the help and errors in settings appear quickly.
    from streamlog.adapters import process

    try:
        connections_max = process.reserve_descriptors(config.open_files, config.open_connections)
    except process.TooFewDescriptors as error:
        raise CommandFailed(str(error), EXIT_USAGE) from error

    from streamlog.node.process.life_cycle import NodeFatalError, serve_node
    from streamlog.node.process.logs import ProcessLogging

    process_logging = ProcessLogging(
        invocation.log_format, invocation.log_level, config.node_id, of_grpc=True
    )
    for note in unknown_variable_notes(os.environ):
        _LOG.warning("variable_unknown", extra={"note": note})

    def exit_at_once() -> None:
        _LOG.error("node_stop_timed_out", extra={"seconds": STOP_AFTER_FAILURE_S})
        process_logging.close()
        os._exit(EXIT_FAILED)

    forced_exit_timer = threading.Timer(STOP_AFTER_FAILURE_S, exit_at_once)
    forced_exit_timer.daemon = True

    def on_failure() -> None:
        if forced_exit_timer.ident is None:
            forced_exit_timer.start()

    async def main() -> None:
        stop_event = process.stop_event_for_signals()
        if invocation.stop_with_input:
            process.stop_when_input_closes(stop_event)
        await serve_node(
            config, invocation.data_directory, stop_event, read, connections_max, on_failure
        )

    try:
        process.run_event_loop(main)
    except NodeFatalError as error:
        exit_code = EXIT_REMOVED if is_supervised and error.was_node_removed else EXIT_FAILED
        raise CommandFailed(str(error), exit_code) from error
    finally:
        forced_exit_timer.cancel()
        process_logging.close()


def _check_option_value_allowed(option: str, value: str, allowed_values: tuple[str, ...]) -> None:
    if value not in allowed_values:
        raise CommandFailed(
            f"{option} = {value!r} is not allowed: one of {', '.join(allowed_values)}", EXIT_USAGE
        )
