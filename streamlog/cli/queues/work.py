"""`streamlog queue work`: checks the options, and keeps the worker processes running.

The handler runs only in child processes, also when there is just one. A child can be replaced when
it crashes or when a handler hangs, which a thread cannot.
"""

from __future__ import annotations

import os
import re
import signal
import sys
import time
from contextlib import suppress
from importlib.machinery import PathFinder
from importlib.util import find_spec
from multiprocessing import get_context
from multiprocessing.connection import Connection, wait
from multiprocessing.process import BaseProcess
from pathlib import Path
from types import FrameType
from typing import Annotated, Any, Final

import typer

from streamlog.cli.completion import complete_queues
from streamlog.cli.options import number_option
from streamlog.cli.output import counted, echo
from streamlog.cli.queues.crash_suspects import HeldMessages, Suspects
from streamlog.cli.queues.worker_process import (
    EXITING,
    READY,
    REPLACE,
    Assignment,
    no_module,
    run_worker_process,
    stop_signals,
)
from streamlog.cli.remote import admin_of, run
from streamlog.cli.target import Target
from streamlog.model.command_failure import EXIT_FAILED, EXIT_INTERRUPTED, EXIT_USAGE, CommandFailed
from streamlog.model.settings.quantity import parse_quantity

PROCESSES_MAX: Final = 256
CONCURRENCY_MAX: Final = 1_000
TIME_LIMIT_DAYS_MAX: Final = 30
RESTART_PAUSE_S: Final = 1.0


def work(
    target: Target,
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
    module, _, function = handler.partition(":")
    if module.endswith(".py") and function and not _can_find(module):
        meant = os.path.relpath(module).removesuffix(".py").replace("/", ".").lstrip(".")
        why = f"{module!r} is a file name, not a module name; give {meant}:{function}"
        raise CommandFailed(why, EXIT_USAGE)
    if not re.fullmatch(r"[\w.]+:[\w.]+", handler) or handler.startswith("."):
        why = f"the handler is {handler!r}; give MODULE:FUNCTION, such as shop.mails:send"
        raise CommandFailed(why, EXIT_USAGE)
    name = module.rpartition(".")[2] if queue is None else queue
    assignment = Assignment(
        target, name, handler, concurrency, _seconds(time_limit), tuple(final or ())
    )

    async def check_queue() -> None:
        from streamlog.client import PermissionDenied

        async with admin_of(target) as admin:
            with suppress(PermissionDenied):  # If it may not receive either, the worker says so.
                settings = (await admin.describe_queue(name)).settings
                if final and not settings.get("dead.letter.topic"):
                    raise CommandFailed(f"--final needs a dead.letter.topic, and {name} has none")

    try:
        run(check_queue(), target)
    except CommandFailed:
        if queue is None and not _can_find(module):  # The queue's name has the same typo.
            raise no_module(module) from None
        raise
    raise typer.Exit(Supervisor(assignment, processes).run())


def _can_find(module: str) -> bool:
    """Return whether a module seems to exist. Importing it would run its code in this process."""
    first, *rest = module.split(".")
    if not first.isidentifier():
        return False
    spec = PathFinder.find_spec(first, [str(Path.cwd())]) or find_spec(first)
    for part in rest:
        if spec is None or spec.submodule_search_locations is None:
            return False
        spec = PathFinder.find_spec(part, list(spec.submodule_search_locations))
    return spec is not None


def _seconds(time_limit: str | None) -> float | None:
    if time_limit is None:
        return None
    is_number = re.fullmatch(r"[0-9.]+", time_limit)
    limit_ms = parse_quantity(f"{time_limit}s" if is_number else time_limit, "ms")
    if limit_ms is None or not 0 < limit_ms <= TIME_LIMIT_DAYS_MAX * 86_400_000:
        why = (
            f"--time-limit is {time_limit!r}; give 1ms to {TIME_LIMIT_DAYS_MAX}d, such as 30s or 5m"
        )
        raise CommandFailed(why, EXIT_USAGE)
    return limit_ms / 1_000


def _say(text: str) -> None:
    """Print a status line. A terminal that was closed must not end the running handlers."""
    try:
        echo(text, err=True)
    except OSError:
        with Path(os.devnull).open("w") as nowhere:  # Python flushes the line again at exit.
            os.dup2(nowhere.fileno(), sys.stderr.fileno())


def _kill(child: BaseProcess) -> None:
    """Kill a child and the subprocesses of its handlers."""
    assert child.pid is not None
    child.kill()
    with suppress(ProcessLookupError, PermissionError):  # It may not have its own group yet.
        os.killpg(child.pid, signal.SIGKILL)
    child.join()


class Supervisor:
    """Starts the worker processes, replaces them, and stops them together."""

    def __init__(self, assignment: Assignment, processes: int) -> None:
        self._assignment, self._wanted = assignment, processes
        self._context = get_context("spawn")  # gRPC does not survive a fork.
        self._children: dict[BaseProcess, Connection] = {}
        self._suspects = Suspects()
        self._held: dict[BaseProcess, HeldMessages] = {}
        self._ready: set[BaseProcess] = set()
        self._retiring: set[BaseProcess] = set()
        self._exiting: set[BaseProcess] = set()
        self._signals = 0
        self._is_stopping = self._was_announced = False
        self._start_at_s = 0.0
        self._exit_code = 0
        self._failure: CommandFailed | None = None

    def run(self) -> int:
        """Return the exit code when all processes have ended. Raises CommandFailed."""
        previous = {number: signal.signal(number, self._on_signal) for number in stop_signals()}
        try:
            while self._children or not self._is_stopping:
                if self._signals > 1:
                    return EXIT_INTERRUPTED
                if self._signals and not self._is_stopping:
                    self._stop()
                    _say("stopping: waiting for running handlers; repeat to end them")
                self._start_missing()
                # The timeout is for the signals, whose handler only counts them.
                wait([each for each in self._children.values() if not each.closed], timeout=0.1)
                for child in list(self._children):
                    self._attend(child)
        finally:
            for child in self._children:
                _kill(child)
            for number, handler in previous.items():
                signal.signal(number, handler)
        if self._failure is not None:
            raise self._failure
        return self._exit_code

    def _on_signal(self, number: int, frame: FrameType | None) -> None:
        # A closing terminal can send SIGHUP twice, which is not a request to hurry.
        if number != signal.SIGHUP or not self._signals:
            self._signals += 1

    def _stop(self) -> None:
        self._is_stopping = True
        for child in self._children:
            child.terminate()

    def _start_missing(self) -> None:
        if self._is_stopping or time.monotonic() < self._start_at_s:
            return
        for _ in range(self._wanted - len(self._children)):
            ours, theirs = self._context.Pipe()
            held = HeldMessages(self._suspects, self._assignment.concurrency)
            child = self._context.Process(
                target=run_worker_process, args=(self._assignment, theirs, held)
            )
            child.start()
            theirs.close()
            self._children[child], self._held[child] = ours, held

    def _attend(self, child: BaseProcess) -> None:
        """Read what a child reports, and deal with its end."""
        pipe, code = self._children[child], child.exitcode
        try:
            while not pipe.closed and pipe.poll():
                self._on_report(child, pipe.recv())
        except (EOFError, OSError):
            pipe.close()
        if code is None:
            return
        pipe.close()
        del self._children[child]
        held = self._held.pop(child)
        has_crashed = child in self._ready and (code < 0 or child not in self._exiting)
        if has_crashed:
            held.note_crash()
        is_replaced = has_crashed or child in self._retiring
        self._ready.discard(child)
        self._retiring.discard(child)
        self._exiting.discard(child)
        if self._is_stopping or self._signals:
            return
        why = f"was ended by signal {-code}" if code < 0 else f"exited with code {code}"
        if is_replaced:
            _say(f"note: process {child.pid} {why}; starting another")
            self._start_at_s = time.monotonic() + RESTART_PAUSE_S
            return
        if self._failure is None:
            _say(f"stopping: process {child.pid} {why}")
        self._exit_code = EXIT_FAILED if code < 0 else code
        self._stop()

    def _on_report(self, child: BaseProcess, report: Any) -> None:
        if report == REPLACE:
            self._retiring.add(child)
        elif report == EXITING:
            self._exiting.add(child)
        elif report != READY:
            self._failure = self._failure or CommandFailed(*report)
        else:
            self._ready.add(child)
            if len(self._ready) == self._wanted and not self._was_announced:
                self._was_announced, each = True, self._assignment
                processes = "1 process" if self._wanted == 1 else f"{self._wanted} processes"
                handlers = counted(each.concurrency, "handler")
                _say(f"working on {each.queue}: {processes}, up to {handlers} in each")
