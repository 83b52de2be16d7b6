"""One child process of `streamlog queue work`: imports the handler, and runs it on the queue."""

from __future__ import annotations

import asyncio
import builtins
import inspect
import logging
import os
import signal
import sys
import threading
import traceback
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from multiprocessing.connection import Connection
from pathlib import Path
from pkgutil import resolve_name
from typing import Any, Final

from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.tools.queue_worker.crash_suspects import WorkerInFlightMessages

READY_REPORT: Final = "ready"
"""The report that a child sends when it has imported the handler."""
REPLACE_REPORT: Final = "replace"
"""The report that a child sends when it stops, but should be replaced."""
EXITING_REPORT: Final = "exiting"
"""The report that a child sends when it exits by itself. An exit without it is a crash."""
LOGGED_FIELDS: Final = ("callback", "topic", "partition", "offset", "deliveries", "reason", "error")


@dataclass(frozen=True, slots=True)
class WorkerProcessOptions:
    """The options of a worker process: which handler to run on which queue, and how."""

    connection: Callable[[], dict[str, Any]]
    """A function that can be pickled and returns the arguments with which a client connects."""
    queue: str
    handler: str
    concurrency: int
    time_limit_s: float | None
    final_exceptions: tuple[str, ...]


def stop_signals() -> list[signal.Signals]:
    """Return the signals that stop the command. Under `nohup`, SIGHUP stays ignored."""
    is_nohup = signal.getsignal(signal.SIGHUP) == signal.SIG_IGN
    return [signal.SIGINT, signal.SIGTERM, *([] if is_nohup else [signal.SIGHUP])]


def run_worker_process(
    worker_options: WorkerProcessOptions,
    supervisor_pipe: Connection,
    in_flight_messages: WorkerInFlightMessages,
) -> None:
    """Run the user's handler on the queue until a signal arrives or the supervisor process dies.

    This is the entry point of a worker process. A failure is sent to the supervisor.
    """
    os.setsid()  # The terminal's signals must not reach the subprocesses of handlers.
    from streamlog.client import ClientError

    signal.signal(signal.SIGINT, signal.SIG_DFL)  # Nothing is leased yet, so it can simply end.
    threading.Thread(target=_stop_when_parent_dies, args=(supervisor_pipe,), daemon=True).start()
    pid = os.getpid()
    try:
        # The first two entries are the standard library, which a user's queue.py must not hide.
        sys.path.insert(2, str(Path.cwd()))
        worker = _Worker(worker_options, supervisor_pipe, in_flight_messages)
        _configure_logging()
        worker.run()
    except (CommandFailed, ClientError) as error:
        failure = error if isinstance(error, CommandFailed) else CommandFailed(str(error))
        _report_to_parent(supervisor_pipe, (failure.message, failure.exit_code))
        sys.exit(failure.exit_code)
    finally:
        if os.getpid() == pid:  # A handler may have forked this process.
            _report_to_parent(supervisor_pipe, EXITING_REPORT)


def _stop_when_parent_dies(supervisor_pipe: Connection) -> None:
    """Block until the supervisor process dies, and then send SIGTERM to this process.

    The supervisor never writes to the pipe, so the read ends only when the pipe closes.
    """
    with suppress(EOFError, OSError):
        supervisor_pipe.recv()
    os.kill(os.getpid(), signal.SIGTERM)


def _report_to_parent(supervisor_pipe: Connection, report: object) -> None:
    with suppress(OSError):
        supervisor_pipe.send(report)


class _Worker:
    """Imports the user's handler, and runs it on the queue's messages.

    The constructor raises CommandFailed if the handler or an exception class cannot be imported.
    """

    def __init__(
        self,
        assignment: WorkerProcessOptions,
        parent: Connection,
        held_messages: WorkerInFlightMessages,
    ) -> None:
        from streamlog.client.handler_threads import check_handler

        self._process_options = assignment
        self._supervisor_pipe = parent
        self._handler = _import_object(assignment.handler)
        if not callable(self._handler):
            type_name = type(self._handler).__name__
            error_message = f"{assignment.handler} is not a function; its type is {type_name}"
            raise CommandFailed(error_message, EXIT_USAGE)
        try:
            check_handler(self._handler)
        except TypeError as error:
            raise CommandFailed(f"TypeError: {error}", EXIT_USAGE) from None
        self._options: dict[str, Any] = {
            "concurrency": assignment.concurrency,
            "time_limit": assignment.time_limit_s,
            "final": tuple(map(_import_exception_class, assignment.final_exceptions)),
            "run_alone": held_messages.record_arrival,
        }

    def run(self) -> None:
        """Process messages with the asynchronous or the blocking client, whichever the handler needs."""
        from streamlog.client.sync import Queue

        handler = self._handler
        if any(map(inspect.iscoroutinefunction, (handler, type(handler).__call__))):
            asyncio.run(self._run_async())
            return
        with Queue(name=self._process_options.queue, **self._process_options.connection()) as queue:
            stop_and_request_replacement = self._stop_on_signals(queue.stop)
            queue.run(handler, on_stuck=stop_and_request_replacement, **self._options)

    async def _run_async(self) -> None:
        from streamlog.client import Queue

        loop = asyncio.get_running_loop()
        connection_arguments = self._process_options.connection()

        def stop() -> None:
            if not loop.is_closed():
                loop.call_soon_threadsafe(queue.stop)

        async with Queue(name=self._process_options.queue, **connection_arguments) as queue:
            self._stop_on_signals(stop)
            await queue.run(self._handler, **self._options)

    def _stop_on_signals(self, stop: Callable[[], None]) -> Callable[..., None]:
        """Install signal handlers that call `stop`, and tell the supervisor that the worker is ready.

        Repeated signals do not force an exit, because systemd and the supervisor both send one. Return
        a function that stops the worker and asks for its replacement.
        """
        pid = os.getpid()

        def retire(*_: object) -> None:
            _report_to_parent(self._supervisor_pipe, REPLACE_REPORT)
            stop()

        def on_signal(signal_number: int, frame: object) -> None:
            if os.getpid() == pid:
                retire()
            else:  # A handler has forked this process.
                signal.signal(signal_number, signal.SIG_DFL)
                signal.raise_signal(signal_number)

        for signal_number in stop_signals():
            signal.signal(signal_number, on_signal)
        _report_to_parent(self._supervisor_pipe, READY_REPORT)
        return retire


def no_module_error(module: str) -> CommandFailed:
    """Return the error for a module that cannot be found."""
    error_message = f"there is no module {module!r} in {Path.cwd()} or on PYTHONPATH"
    return CommandFailed(error_message, EXIT_USAGE)


def _import_object(name: str) -> Any:
    module, _, attribute = name.partition(":")
    try:
        imported_module = resolve_name(f"{module}:")
    except Exception as error:
        if isinstance(error, ModuleNotFoundError) and f"{module}.".startswith(f"{error.name}."):
            raise no_module_error(module) from None
        traceback.print_exc()
        raise CommandFailed(f"importing {module} raised {type(error).__name__}: {error}") from None
    try:
        return resolve_name(name)
    except (AttributeError, ValueError):
        file_note = f" ({file})" if (file := getattr(imported_module, "__file__", None)) else ""
        error_message = f"the module {module}{file_note} does not define {attribute!r}"
        raise CommandFailed(error_message, EXIT_USAGE) from None


def _import_exception_class(name: str) -> type[Exception]:
    module, _, attribute = name.rpartition(":" if ":" in name else ".")
    if not module and not hasattr(builtins, attribute):
        error_message = (
            f"no built-in exception is named {name!r}; for your own, give --final MODULE:CLASS"
        )
        raise CommandFailed(error_message, EXIT_USAGE)
    exception_class = _import_object(f"{module or 'builtins'}:{attribute}")
    if not (isinstance(exception_class, type) and issubclass(exception_class, Exception)):
        raise CommandFailed(f"--final {name} is not a subclass of Exception", EXIT_USAGE)
    return exception_class


class _FieldsFormatter(logging.Formatter):
    """A log formatter that appends the fields of the client's events, such as topic and offset."""

    def formatMessage(self, record: logging.LogRecord) -> str:  # noqa: N802 - logging's name
        fields = vars(record)
        field_texts = (f"{name}={fields[name]!r}" for name in LOGGED_FIELDS if name in fields)
        return " ".join([super().formatMessage(record), *field_texts])


def _configure_logging() -> None:
    """Log to standard error, unless the handler's module has configured logging."""
    stderr_handler = logging.StreamHandler()
    stderr_handler.setFormatter(
        _FieldsFormatter("%(asctime)s [%(process)d] %(levelname)s %(message)s")
    )
    logging.basicConfig(level=logging.INFO, handlers=[stderr_handler])
