"""Runs one of the commands that serve a gateway."""

import re
import subprocess
import tempfile
from contextlib import contextmanager

from tests.support.processes.cli_shell import TIMEOUT_S
from tests.support.processes.forked_commands import COMMAND, ForkedProcess


@contextmanager
def gateway_process(arguments, pattern):
    """Yield the process, the address that `pattern` finds in its first line, and its log file.

    The process must stop on SIGTERM, and must print no traceback.
    """
    command = [*COMMAND, *map(str, arguments)]
    with tempfile.TemporaryFile("w+") as log:
        with ForkedProcess(command, stdout=subprocess.PIPE, stderr=log, text=True) as process:
            try:
                assert process.stdout
                address = re.search(pattern, process.stdout.readline())
                if address:
                    yield process, address[0], log
                process.terminate()
                process.wait(TIMEOUT_S)
            finally:
                process.kill()
        log.seek(0)
        logged = log.read()
    assert address, logged
    assert "Traceback" not in logged, logged
