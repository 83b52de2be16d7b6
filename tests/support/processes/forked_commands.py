"""Starts `streamlog` commands and nodes by forking a process that has done the imports.

Imports take a second of CPU time, which is most of what a command or a short-lived node costs. A
forked process is still a child of the test's process, with its own environment, standard streams,
limits, signals and exit code. Only its entries `cmdline` and `environ` in /proc are not its own.

Tests of start-up, terminals and pipelines use `subprocess.Popen` or the fixture `new_interpreters`.
The nodes of `streamlog dev` always start in new interpreters.
"""

from __future__ import annotations

import atexit
import ctypes
import gc
import inspect
import json
import os
import re
import resource
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from typing import Any, ClassVar

from streamlog.cli import entry

COMMAND = [sys.executable, "-m", "streamlog.cli.main"]
NODE_COMMAND = [sys.executable, "-P", entry.__file__]
TIMEOUT_S = 180
INHERITED_PYTHONPATH = os.environ.get("PYTHONPATH")
READ_AT_START = re.compile("PYTHON|LC_|LANG|TZ|GRPC_|STREAMLOG_NO_EXTENSIONS")
"""Variables that are read before or during the imports. Each set of values has its own server."""
PRELOADED_MODULES = (
    "streamlog.client.sync",
    "streamlog.client.connections.grpc_transport",
    "streamlog.node.process.life_cycle",
)
"""Importing these starts no thread, which a forked process would lack."""
REQUEST_BYTES_MAX = 1 << 20
PR_SET_CHILD_SUBREAPER = 36


class ForkedProcess(subprocess.Popen[Any]):
    """A `subprocess.Popen` that forks `COMMAND` and `NODE_COMMAND`, and starts others as usual."""

    is_enabled: ClassVar[bool] = True
    _lock: ClassVar = threading.Lock()
    _servers: ClassVar[dict[frozenset[tuple[str, str]], _ForkServer]] = {}

    def _execute_child(self, *arguments: Any) -> None:
        execute = super()._execute_child  # type: ignore[misc]
        options = inspect.signature(execute).bind(*arguments).arguments
        command = [os.fspath(word) for word in options["args"]]
        environment = dict(os.environ if options["env"] is None else options["env"])
        is_plain = not options["preexec_fn"] and not options["pass_fds"]
        # A test sets this variable to run code of its own while the interpreter starts.
        is_plain = is_plain and environment.get("PYTHONPATH") in (None, INHERITED_PYTHONPATH)
        if not (self.is_enabled and is_plain and command[:3] in (COMMAND, NODE_COMMAND)):
            execute(*arguments)
            return
        request = {
            "command": command,
            "environment": environment,
            "folder": os.fspath(options["cwd"] or Path.cwd()),
            "is_new_session": options["start_new_session"],
            "open_files": resource.getrlimit(resource.RLIMIT_NOFILE),
        }
        streams = [options[name] for name in ("p2cread", "c2pwrite", "errwrite")]
        streams = [number if stream == -1 else stream for number, stream in enumerate(streams)]
        key = frozenset(item for item in environment.items() if READ_AT_START.match(item[0]))
        with self._lock:
            if key not in self._servers:
                self._servers[key] = _ForkServer(environment)
            self.pid = self._servers[key].fork(request, streams)
        self._child_created = True
        pipes = ("p2cread", "p2cwrite", "c2pread", "c2pwrite", "errread", "errwrite")
        self._close_pipe_fds(*(options[name] for name in pipes))  # type: ignore[attr-defined]


def run_forked(
    arguments: Sequence[str], environment: Mapping[str, str] | None = None, stdin: bytes = b""
) -> subprocess.CompletedProcess[str]:
    """Run a command to its end, and return its exit code and output."""
    with tempfile.TemporaryFile() as output, tempfile.TemporaryFile() as errors:
        streams: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": output, "stderr": errors}
        with ForkedProcess([*COMMAND, *arguments], env=environment, **streams) as process:
            try:
                process.communicate(stdin, TIMEOUT_S)
            finally:
                process.kill()
        output.seek(0)
        errors.seek(0)
        texts = output.read().decode(), errors.read().decode()
    return subprocess.CompletedProcess(["streamlog", *arguments], process.returncode, *texts)


class _ForkServer:
    """A process that runs `_serve`, and ends with this process."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._socket, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self._socket.settimeout(TIMEOUT_S)
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-P", __file__, str(theirs.fileno())],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                pass_fds=[theirs.fileno()],
                env={"GRPC_VERBOSITY": "NONE", **environment},
            )
        atexit.register(self._close)
        assert self._socket.recv(32) == b"ready", "the fork server has failed to start"

    def fork(self, request: dict[str, Any], streams: list[int]) -> int:
        """Start a command as a child of this process, and return its process id."""
        with _adopting_orphans():
            socket.send_fds(self._socket, [json.dumps(request).encode()], streams)
            return int(self._socket.recv(32))

    def _close(self) -> None:
        self._socket.close()
        self._process.kill()
        self._process.wait()


@contextmanager
def _adopting_orphans() -> Iterator[None]:
    """Become the parent of each descendant whose own parent ends within the block."""
    prctl = ctypes.CDLL(None).prctl
    assert prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) == 0
    try:
        yield
    finally:
        prctl(PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)


def _serve(connection: socket.socket) -> None:
    """Fork a command for each request, and answer with its process id once it is an orphan."""
    gc.disable()
    from streamlog.cli import main

    main.build()
    for name in PRELOADED_MODULES:
        import_module(name)
    gc.freeze()
    gc.enable()
    connection.send(b"ready")
    while True:
        request, streams, _, _ = socket.recv_fds(connection, REQUEST_BYTES_MAX, 3)
        if not request:
            return
        pid_reader, pid_writer = os.pipe()
        if (parent := os.fork()) == 0:
            if os.fork():
                os._exit(0)
            connection.close()
            os.close(pid_reader)
            _become_command(json.loads(request), streams)
            os.write(pid_writer, b"%d" % os.getpid())
            os.close(pid_writer)
            entry.main()
        for descriptor in (*streams, pid_writer):
            os.close(descriptor)
        os.waitpid(parent, 0)
        connection.send(os.read(pid_reader, 32))
        os.close(pid_reader)


def _become_command(request: dict[str, Any], streams: list[int]) -> None:
    """Give this process what a new interpreter would have started with."""
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)
    # The old object takes its descriptor for one that can seek.
    sys.stdin = open(0, encoding=sys.stdin.encoding, errors=sys.stdin.errors, closefd=False)  # noqa: SIM115
    os.environ.clear()
    os.environ.update(request["environment"])
    os.chdir(request["folder"])
    resource.setrlimit(resource.RLIMIT_NOFILE, request["open_files"])
    if request["is_new_session"]:
        os.setsid()
    if request["command"][:3] == COMMAND:
        sys.path.insert(0, request["folder"])
    sys.argv[:] = ["streamlog", *request["command"][3:]]


if __name__ == "__main__":
    _serve(socket.socket(fileno=int(sys.argv[1])))
