"""Runs a command in a network that has only loopback. None of its processes outlives it.

Outside programs run this way, because some connect to other addresses by default:

    python -m tests.support.processes.isolated COMMAND...
"""

import os
import socket
import sys

ISOLATED = [
    *("unshare", "--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child"),
    *("sh", "-c", 'PATH="$PATH:/usr/sbin" ip link set lo up && exec "$@"', "isolated"),
    # A namespace's first process ignores SIGTERM unless it handles it. This one passes it on.
    *("timeout", "--foreground", "0"),
]
"""The words to put before a command."""


def require_isolation():
    assert [name for _, name in socket.if_nameindex()] == ["lo"], "There is more than loopback."


if __name__ == "__main__":
    os.execvp(ISOLATED[0], [*ISOLATED, *sys.argv[1:]])
