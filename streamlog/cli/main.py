"""The `streamlog` command and its table of subcommands.

Each subcommand has a `register(application)` that adds a command or a group of commands. Only the
module of the called command is imported. That module imports slow dependencies, such as gRPC and
the node, inside its functions, so that commands, help and nodes start quickly.
"""

from __future__ import annotations

import gc
import inspect
import os
import sys
from collections.abc import Callable, Iterable, Sequence
from pkgutil import resolve_name
from typing import Annotated, Any, Final, cast

import typer

from streamlog.cli.output import echo
from streamlog.cli.streams import redirect_to_null_device, replace_closed_streams
from streamlog.model.command_failure import (
    EXIT_CLOSED_PIPE,
    EXIT_FAILED,
    EXIT_INTERRUPTED,
    EXIT_USAGE,
    CommandFailed,
)
from streamlog.model.redaction import redact_urls
from streamlog.model.version import SOFTWARE

COMMANDS: Final = {
    "server": "node.server",
    "dev": "node.dev:COMMAND",
    "console": "console:COMMAND",
    "topic": "topics.commands:TOPIC",
    "produce": "records.produce:COMMAND",
    "consume": "records.consume:COMMAND",
    "import": "imports.commands:IMPORT",
    "outbox": "outbox:OUTBOX",
    "gateway": "gateway.commands:GATEWAY",
    "export": "analytics.commands:EXPORT",
    "query": "analytics.commands:QUERY",
    "group": "groups.commands:GROUP",
    "queue": "queues.commands:QUEUE",
    "messaging": "messaging.commands:MESSAGING",
    "mqtt": "mqtt.commands:MQTT",
    "servicebus": "servicebus:SERVICEBUS",
    "schedule": "queues.schedule:SCHEDULE",
    "transaction": "transactions.commands:TRANSACTION",
    "schema": "schemas.commands:SCHEMA",
    "offsets": "topics.commands:OFFSETS",
    "partition": "operators.commands:PARTITION",
    "node": "operators.commands:NODE",
    "cluster": "operators.commands:CLUSTER",
    "backup": "backup.commands:BACKUP",
    "doctor": "doctor.commands:DOCTOR",
    "debug": "doctor.commands:DEBUG",
    "user": "access.users:COMMANDS",
    "key": "access.keys:COMMANDS",
    "role": "access.roles:COMMANDS",
    "acl": "access.acls:COMMANDS",
    "quota": "access.quotas:COMMANDS",
    "access": "access.check:COMMANDS",
    "apply": "cluster_file:APPLY",
    "dump": "cluster_file:DUMP",
    "config": "node.config:CONFIG",
    "certs": "certs:CERTS",
    "profile": "profile:PROFILE",
    "bench": "bench.bench:BENCH",
    "log": "log.commands:LOG",
    "version": "version:COMMAND",
}
"""Maps each command to a module below `streamlog.cli`, or to an object in one, in help order."""
COMPLETION_VARIABLE: Final = "_STREAMLOG_COMPLETE"
"""The environment variable that a shell sets when it asks for tab completions.

The words that the user has typed are then not in `sys.argv`.
"""
USAGE_ERROR = cast("type[Exception]", typer.BadParameter.__mro__[1])
"""click.UsageError, wherever this version of typer keeps it."""


def show_version(is_requested: bool) -> None:
    """Print the version and exit if `--version` was given."""
    if is_requested:
        typer.echo(SOFTWARE)
        raise typer.Exit


def build(command_names: Iterable[str] = COMMANDS) -> typer.Typer:
    """Create the typer application, and register the top-level commands that `command_names` lists."""
    application = typer.Typer(
        name="streamlog",
        help="A partitioned, replicated event-streaming log.",
        epilog="\b\nBegin with:\n  streamlog dev",
        no_args_is_help=True,
        pretty_exceptions_enable=False,
        # Rich would take [a-z] in a help text for markup, cut tables, and draw boxes around errors.
        rich_markup_mode=None,
    )

    @application.callback()
    def root(
        version: Annotated[
            bool,
            typer.Option(
                "--version",
                help="Print the version and exit.",
                is_eager=True,
                callback=show_version,
            ),
        ] = False,
    ) -> None:
        del version

    for name in command_names:
        resolve_name(f"streamlog.cli.{COMMANDS[name]}").register(application)
    return application


def _build_root_command(arguments: Sequence[str]) -> Callable[..., Any]:
    """Return the `streamlog` root command for the command-line arguments in `arguments`.

    To start quickly, load only the subcommand that they name.
    """
    gc.disable()  # Imports create many objects and no garbage, so collecting them is wasted time.
    try:
        application = build([name for name in arguments[:1] if name in COMMANDS] or COMMANDS)
        if COMPLETION_VARIABLE not in os.environ:
            _drop_unused_options(application, arguments)
        return typer.main.get_command(application)
    finally:
        gc.freeze()
        gc.enable()


def _drop_unused_options(application: typer.Typer, arguments: Sequence[str]) -> None:
    """Strip the options from every command that the command line does not name, to speed up the start.

    Such a command keeps its name and help text, for listings and suggestions. Typer would otherwise
    analyse every option of every loaded command at each start.
    """
    for command in application.registered_commands:
        if command.name and command.name not in arguments:
            command.help = command.help or inspect.getdoc(command.callback)
            command.callback = lambda: None
    for group in application.registered_groups:
        assert group.typer_instance is not None
        _drop_unused_options(group.typer_instance, arguments if group.name in arguments else ())


def main() -> None:
    """Run the command that the arguments name, and exit with a code from `command_failure`."""
    # gRPC's C core writes notes of its own to stderr unless it is told not to.
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")
    replace_closed_streams()
    original_stdout = sys.stdout
    try:
        exit_code = _build_root_command(sys.argv[1:])(prog_name="streamlog", standalone_mode=False)
        original_stdout.flush()
    except CommandFailed as failure:
        echo(f"error: {failure.message}", err=True)
        exit_code = failure.exit_code
    except USAGE_ERROR as error:
        exit_code = _print_usage_error(error)
    except typer.Abort:
        typer.echo("nothing was done", err=True)
        exit_code = EXIT_FAILED
    except KeyboardInterrupt:
        exit_code = EXIT_INTERRUPTED
    except SystemExit as system_exit:
        # Typer exits by itself on a closed pipe, and replaces `sys.stdout` when it does.
        exit_code = system_exit.code if sys.stdout is original_stdout else EXIT_CLOSED_PIPE
    except BrokenPipeError:
        exit_code = EXIT_CLOSED_PIPE
    except OSError as error:  # For example, the output's disk is full.
        echo(f"error: {error}", err=True)
        exit_code = EXIT_FAILED
    try:
        original_stdout.flush()
    except OSError:
        redirect_to_null_device(original_stdout)
    if exit_code and "grpc" in sys.modules:
        # A failed command may still hold a channel. gRPC hangs if its last channel is released
        # during interpreter shutdown.
        from streamlog.client.connections.process import wait_for_grpc_shutdown

        wait_for_grpc_shutdown()
    gc.freeze()  # Otherwise Python searches all objects for garbage several times while it exits.
    sys.exit(exit_code)


def _print_usage_error(error: BaseException) -> int:
    """Print a usage error on one line, or the help if a group was called without a command."""
    message = error.format_message() if hasattr(error, "format_message") else str(error)
    context = getattr(error, "ctx", None)
    if type(error).__name__ == "NoArgsIsHelpError":
        typer.echo(message)
        return EXIT_USAGE
    command_path = context.command_path if context is not None else "streamlog"
    message = " ".join(message.split()).rstrip(".")
    if command_path.endswith(" outbox") and "extra argument" in message:  # It may be a password.
        message = "extra arguments; give the DSN as one value: --dsn 'host=db dbname=shop'"
    help_pointer = " See" if message.endswith("?") else "; see"
    echo(f"error: {redact_urls(message)}{help_pointer} '{command_path} --help'", err=True)
    return EXIT_USAGE


if __name__ == "__main__":
    main()
