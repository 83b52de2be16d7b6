"""The `streamlog queue work` command, which runs a Python function on each message of a queue.

This module checks the options, and starts the supervisor of the worker processes.
"""

from __future__ import annotations

import os
import re
import sys
from contextlib import suppress
from importlib.machinery import PathFinder
from importlib.util import find_spec
from pathlib import Path
from typing import Annotated, Final

import typer

from streamlog.cli.completion import complete_queues
from streamlog.cli.options import number_option
from streamlog.cli.output import echo
from streamlog.cli.remote import new_admin_client, run_command
from streamlog.cli.target import TargetCluster
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.settings.quantity import parse_quantity

PROCESSES_MAX: Final = 256
CONCURRENCY_MAX: Final = 1_000
TIME_LIMIT_DAYS_MAX: Final = 30


def run_workers(
    target: TargetCluster,
    handler: Annotated[
        str,
        typer.Argument(
            metavar="MODULE:HANDLER",
            help="A plain or async function that takes a message. The module is imported from the"
            " current directory or PYTHONPATH.",
        ),
    ],
    queue: Annotated[
        str | None,
        typer.Option(
            "--queue",
            "-q",
            metavar="QUEUE",
            help="The queue to take messages from. Default: the last part of the module's name.",
            autocompletion=complete_queues,
        ),
    ] = None,
    concurrency: Annotated[
        int,
        number_option(
            "--concurrency",
            "-c",
            high=CONCURRENCY_MAX,
            meaning="How many handlers each process runs at a time.",
        ),
    ] = 16,
    processes: Annotated[
        int,
        number_option("--processes", high=PROCESSES_MAX, meaning="How many processes to start."),
    ] = 1,
    time_limit: Annotated[
        str | None,
        typer.Option(
            metavar="DURATION",
            help="Interrupt a handler after this time, such as 30s or 5m, and count the delivery as"
            " failed. A plain number is seconds. Default: no limit.",
        ),
    ] = None,
    final: Annotated[
        list[str] | None,
        typer.Option(
            metavar="EXCEPTION",
            help="An exception that makes a message a dead letter at once, such as ValueError or"
            " shop.errors:Invalid. May be repeated.",
        ),
    ] = None,
) -> None:
    """Run a Python function on each message of a queue.

    A message is acknowledged when the handler returns, and retried when it raises. A process that
    crashes, or whose handler ignores the time limit, is replaced. Ctrl-C, SIGTERM or SIGHUP lets the
    running handlers finish. A second Ctrl-C or SIGTERM ends them at once.
    """
    from streamlog.tools.queue_worker.supervisor import WorkerSupervisor
    from streamlog.tools.queue_worker.worker_process import WorkerProcessOptions, no_module_error

    module_name, _, function_name = handler.partition(":")
    if module_name.endswith(".py") and function_name and not _module_exists(module_name):
        suggested_module = (
            os.path.relpath(module_name).removesuffix(".py").replace("/", ".").lstrip(".")
        )
        error_message = f"{module_name!r} is a file name, not a module name; give {suggested_module}:{function_name}"
        raise CommandFailed(error_message, EXIT_USAGE)
    if not re.fullmatch(r"[\w.]+:[\w.]+", handler) or handler.startswith("."):
        error_message = f"the handler is {handler!r}; give MODULE:FUNCTION, such as shop.mails:send"
        raise CommandFailed(error_message, EXIT_USAGE)
    queue_name = module_name.rpartition(".")[2] if queue is None else queue
    worker_options = WorkerProcessOptions(
        target.client_arguments,
        queue_name,
        handler,
        concurrency,
        _parse_time_limit_s(time_limit),
        tuple(final or ()),
    )

    async def check_queue() -> None:
        from streamlog.client import PermissionDenied

        async with new_admin_client(target) as admin:
            with suppress(PermissionDenied):  # If it may not receive either, the worker says so.
                settings = (await admin.describe_queue(queue_name)).settings
                if final and not settings.get("dead.letter.topic"):
                    raise CommandFailed(
                        f"--final needs a dead.letter.topic, and {queue_name} has none"
                    )

    try:
        run_command(check_queue(), target)
    except CommandFailed:
        if queue is None and not _module_exists(module_name):  # The queue's name has the same typo.
            raise no_module_error(module_name) from None
        raise
    raise typer.Exit(WorkerSupervisor(worker_options, processes, _print_status).run())


def _module_exists(module: str) -> bool:
    """Return whether a module can be found, without importing it and thereby running its code."""
    top_level_name, *submodule_names = module.split(".")
    if not top_level_name.isidentifier():
        return False
    spec = PathFinder.find_spec(top_level_name, [str(Path.cwd())]) or find_spec(top_level_name)
    for submodule_name in submodule_names:
        if spec is None or spec.submodule_search_locations is None:
            return False
        spec = PathFinder.find_spec(submodule_name, list(spec.submodule_search_locations))
    return spec is not None


def _parse_time_limit_s(time_limit: str | None) -> float | None:
    if time_limit is None:
        return None
    is_number = re.fullmatch(r"[0-9.]+", time_limit)
    limit_ms = parse_quantity(f"{time_limit}s" if is_number else time_limit, "ms")
    if limit_ms is None or not 0 < limit_ms <= TIME_LIMIT_DAYS_MAX * 86_400_000:
        error_message = (
            f"--time-limit is {time_limit!r}; give 1ms to {TIME_LIMIT_DAYS_MAX}d, such as 30s or 5m"
        )
        raise CommandFailed(error_message, EXIT_USAGE)
    return limit_ms / 1_000


def _print_status(text: str) -> None:
    """Print a line on standard error. Ignore write errors, so that workers outlive a closed terminal."""
    try:
        echo(text, err=True)
    except OSError:
        with Path(os.devnull).open("w") as null_device:  # Python flushes the line again at exit.
            os.dup2(null_device.fileno(), sys.stderr.fileno())
