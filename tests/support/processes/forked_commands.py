"""Runs a `streamlog` command in a process that is forked from one which has done the imports.

Most of a short command's time goes into imports. A forked command is still a process of its own,
with its own environment, standard streams and exit code. Tests of signals, terminals, pipelines and
start-up begin a new interpreter instead.
"""

from __future__ import annotations

import atexit
import gc
import json
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from importlib import import_module
from pathlib import Path

TIMEOUT_S = 180
READ_AT_START = re.compile("PYTHON|LC_|LANG|TZ|GRPC_|STREAMLOG_NO_EXTENSIONS")
"""Variables that are read before or during the imports. Each set of values has its own servers."""
REQUEST_BYTES_MAX = 1 << 20


def run_forked(
    arguments: Sequence[str], environment: Mapping[str, str] | None = None, stdin: bytes = b""
) -> subprocess.CompletedProcess[str]:
    """Run a command to its end, and return its exit code and output."""
    environment = dict(os.environ if environment is None else environment)
    fixed = frozenset(item for item in environment.items() if READ_AT_START.match(item[0]))
    try:
        server = _idle[fixed].pop()
    except IndexError:
        server = _ForkServer(environment)
    done = server.run([os.fspath(each) for each in arguments], environment, stdin)
    _idle[fixed].append(server)
    return done


class _ForkServer:
    """A process that runs `_serve`. It runs one command at a time, and ends with this process."""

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

    def run(
        self, arguments: list[str], environment: dict[str, str], stdin: bytes
    ) -> subprocess.CompletedProcess[str]:
        request = json.dumps([arguments, environment, str(Path.cwd())]).encode()
        with tempfile.TemporaryFile() as output, tempfile.TemporaryFile() as errors:
            read_end, write_end = os.pipe()
            socket.send_fds(self._socket, [request], [read_end, output.fileno(), errors.fileno()])
            os.close(read_end)
            pid = int(self._socket.recv(32))
            try:
                with suppress(BrokenPipeError), os.fdopen(write_end, "wb") as pipe:
                    pipe.write(stdin)
                code = int(self._socket.recv(32))
            except BaseException:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
                raise
            output.seek(0)
            errors.seek(0)
            return subprocess.CompletedProcess(
                ["streamlog", *arguments], code, output.read().decode(), errors.read().decode()
            )

    def _close(self) -> None:
        self._socket.close()
        self._process.kill()
        self._process.wait()


_idle: defaultdict[frozenset[tuple[str, str]], list[_ForkServer]] = defaultdict(list)


def _serve(connection: socket.socket) -> None:
    """Fork a command for each request, and answer with its process id and then its exit code."""
    from streamlog.cli import main

    # These imports start no thread, which a forked process would lack.
    main.build()
    import_module("streamlog.client.sync")
    import_module("streamlog.client.connections.grpc_transport")
    gc.freeze()
    while True:
        request, streams, _, _ = socket.recv_fds(connection, REQUEST_BYTES_MAX, 3)
        if not request:
            return
        pid = os.fork()
        if pid == 0:
            connection.close()
            _become_command(request, streams)
            main.main()
        for stream in streams:
            os.close(stream)
        connection.send(b"%d" % pid)
        connection.send(b"%d" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))


def _become_command(request: bytes, streams: list[int]) -> None:
    """Give this process what `python -m streamlog.cli.main` would have started with."""
    arguments, environment, folder = json.loads(request)
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)
    # The old object takes its descriptor for one that can seek.
    sys.stdin = open(0, encoding=sys.stdin.encoding, errors=sys.stdin.errors, closefd=False)  # noqa: SIM115
    os.environ.clear()
    os.environ.update(environment)
    os.chdir(folder)
    sys.path.insert(0, folder)
    sys.argv[:] = ["streamlog", *arguments]


if __name__ == "__main__":
    _serve(socket.socket(fileno=int(sys.argv[1])))
