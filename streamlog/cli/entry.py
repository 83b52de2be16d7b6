"""The command `streamlog`, and the program of the nodes that it starts, wherever it is called.

The client library is installed with few dependencies, and its installation has this command too;
whoever calls it then is told in one line what to install, and not by a traceback.
"""

from __future__ import annotations

import os
import signal
import sys

HOME = __file__.rsplit("/", 3)[0]
"""The folder that `streamlog` is in, and most often all that it needs."""
OWN = ("streamlog", "replication", "consumer_groups")
INSTALL = "In a clone of streamlog, run: pip install '.[all]'"


def main() -> None:
    """Run the command line, if everything it needs is there; else exit with 1."""
    if sys.argv[1:2] == ["server"]:
        # The first second goes into imports. What a node is told meanwhile waits until it listens:
        # SIGHUP would end it, and SIGTERM would be lost on one that is process 1.
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGHUP, signal.SIGINT, signal.SIGTERM})
    _prefer_what_is_installed()
    try:
        from streamlog.cli.main import main as run
    except ModuleNotFoundError as error:
        missing = (error.name or "").partition(".")[0]
        if missing in ("", *OWN):
            raise
        sys.exit(f"error: the command line needs {missing}, which is not installed. {INSTALL}")
    except KeyboardInterrupt:  # before `main` could say so itself
        from streamlog.model.command_failure import EXIT_INTERRUPTED

        sys.exit(EXIT_INTERRUPTED)
    run()


def _prefer_what_is_installed() -> None:
    """A user's `queue.py`, which PYTHONPATH leads to, must not pass for the standard library's."""
    library = os.__file__.rsplit("/", 1)[0]
    first = [library, f"{library}/lib-dynload", HOME]
    sys.path[:] = [*first, *(folder for folder in sys.path if folder not in first)]


if __name__ == "__main__":
    main()
