"""Keeps the worker processes running.

The handler runs only in child processes, also when there is just one. A child can be replaced when
it crashes or when a handler hangs, which a thread cannot.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from multiprocessing import get_context
from multiprocessing.connection import Connection, wait
from multiprocessing.process import BaseProcess
from types import FrameType
from typing import Any, Final

from streamlog.model.command_failure import EXIT_FAILED, EXIT_INTERRUPTED, CommandFailed
from streamlog.model.text import format_count
from streamlog.tools.queue_worker.crash_suspects import CrashSuspects, WorkerInFlightMessages
from streamlog.tools.queue_worker.worker_process import (
    EXITING_REPORT,
    READY_REPORT,
    REPLACE_REPORT,
    WorkerProcessOptions,
    run_worker_process,
    stop_signals,
)

RESTART_PAUSE_S: Final = 1.0


def _kill_process_group(child: BaseProcess) -> None:
    """Kill a worker process, and any subprocesses that the user's handler started."""
    assert child.pid is not None
    child.kill()
    with suppress(ProcessLookupError, PermissionError):  # It may not have its own group yet.
        os.killpg(child.pid, signal.SIGKILL)
    child.join()


@dataclass(slots=True, eq=False)
class _WorkerProcess:
    """The supervisor's record of one worker process, and of what the process has reported."""

    process: BaseProcess
    pipe: Connection
    held: WorkerInFlightMessages
    is_ready: bool = False
    is_retiring: bool = False
    is_exiting: bool = False


class WorkerSupervisor:
    """Starts the worker processes of a queue, replaces those that crash, and stops them together."""

    def __init__(
        self, assignment: WorkerProcessOptions, processes: int, say: Callable[[str], None]
    ) -> None:
        self._worker_options = assignment
        self._process_count = processes
        self._print_status = say
        self._context = get_context("spawn")  # gRPC does not survive a fork.
        self._children: list[_WorkerProcess] = []
        self._crash_suspects = CrashSuspects()
        self._signal_count = 0
        self._is_stopping = self._has_printed_ready = False
        self._next_restart_at_s = 0.0
        self._exit_code = 0
        self._failure: CommandFailed | None = None

    def run(self) -> int:
        """Run the workers until all have stopped, and return the command's exit code.

        Raises CommandFailed if a worker reported a failure.
        """
        previous_handlers = {
            signal_number: signal.signal(signal_number, self._on_signal)
            for signal_number in stop_signals()
        }
        try:
            while self._children or not self._is_stopping:
                if self._signal_count > 1:
                    return EXIT_INTERRUPTED
                if self._signal_count and not self._is_stopping:
                    self._stop()
                    self._print_status("stopping: waiting for running handlers; repeat to end them")
                self._start_missing_children()
                # The timeout is for the signals, whose handler only counts them.
                wait([child.pipe for child in self._children if not child.pipe.closed], timeout=0.1)
                for child in list(self._children):
                    self._poll_child(child)
        finally:
            for child in self._children:
                _kill_process_group(child.process)
            for signal_number, handler in previous_handlers.items():
                signal.signal(signal_number, handler)
        if self._failure is not None:
            raise self._failure
        return self._exit_code

    def _on_signal(self, signal_number: int, frame: FrameType | None) -> None:
        # A closing terminal can send SIGHUP twice, which is not a request to hurry.
        if signal_number != signal.SIGHUP or not self._signal_count:
            self._signal_count += 1

    def _stop(self) -> None:
        self._is_stopping = True
        for child in self._children:
            child.process.terminate()

    def _start_missing_children(self) -> None:
        if self._is_stopping or time.monotonic() < self._next_restart_at_s:
            return
        for _ in range(self._process_count - len(self._children)):
            supervisor_pipe, worker_pipe = self._context.Pipe()
            in_flight_messages = WorkerInFlightMessages(
                self._crash_suspects, self._worker_options.concurrency
            )
            child = self._context.Process(
                target=run_worker_process,
                args=(self._worker_options, worker_pipe, in_flight_messages),
            )
            child.start()
            worker_pipe.close()
            self._children.append(_WorkerProcess(child, supervisor_pipe, in_flight_messages))

    def _poll_child(self, child: _WorkerProcess) -> None:
        """Read a worker's status messages, and handle its exit if it has ended.

        A worker that crashed or asked to be replaced is replaced. Any other exit stops all workers.
        """
        pipe = child.pipe
        exit_code = child.process.exitcode
        try:
            while not pipe.closed and pipe.poll():
                self._on_report(child, pipe.recv())
        except (EOFError, OSError):
            pipe.close()
        if exit_code is None:
            return
        pipe.close()
        self._children.remove(child)
        has_crashed = child.is_ready and (exit_code < 0 or not child.is_exiting)
        if has_crashed:
            child.held.mark_as_suspects()
        is_replaced = has_crashed or child.is_retiring
        if self._is_stopping or self._signal_count:
            return
        exit_description = (
            f"was ended by signal {-exit_code}"
            if exit_code < 0
            else f"exited with code {exit_code}"
        )
        if is_replaced:
            self._print_status(
                f"note: process {child.process.pid} {exit_description}; starting another"
            )
            self._next_restart_at_s = time.monotonic() + RESTART_PAUSE_S
            return
        if self._failure is None:
            self._print_status(f"stopping: process {child.process.pid} {exit_description}")
        self._exit_code = EXIT_FAILED if exit_code < 0 else exit_code
        self._stop()

    def _on_report(self, child: _WorkerProcess, report: Any) -> None:
        if report == REPLACE_REPORT:
            child.is_retiring = True
        elif report == EXITING_REPORT:
            child.is_exiting = True
        elif report != READY_REPORT:
            self._failure = self._failure or CommandFailed(*report)
        else:
            child.is_ready = True
            ready_count = sum(worker.is_ready for worker in self._children)
            if ready_count == self._process_count and not self._has_printed_ready:
                self._has_printed_ready = True
                options = self._worker_options
                process_count_text = (
                    "1 process" if self._process_count == 1 else f"{self._process_count} processes"
                )
                handler_count_text = format_count(options.concurrency, "handler")
                self._print_status(
                    f"working on {options.queue}: {process_count_text}, up to {handler_count_text} in each"
                )
