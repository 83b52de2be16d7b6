"""The entry point of the `streamlog` command, and of the node processes that it starts.

An installation of only the client library has this command too, but lacks its dependencies. The
command then prints one line that says what to install, instead of a traceback.
"""

from __future__ import annotations

import os
import signal
import sys

INSTALL_DIRECTORY = __file__.rsplit("/", 3)[0]
"""The directory that contains the `streamlog` package, and usually its dependencies."""
OWN_PACKAGES = ("streamlog", "replication", "consumer_groups")
INSTALL_ADVICE = "In a clone of streamlog, run: pip install '.[all]'"


def main() -> None:
    """Run the command line, or exit with code 1 if a dependency is missing."""
    if sys.argv[1:2] == ["server"]:
        # Imports take about a second, so block signals until the node has its handlers. Otherwise
        # SIGHUP would end it, and SIGTERM would be lost if it is process 1.
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGHUP, signal.SIGINT, signal.SIGTERM})
    _put_installed_modules_first()
    try:
        from streamlog.cli.main import main as run
    except ModuleNotFoundError as error:
        missing_package = (error.name or "").partition(".")[0]
        if missing_package in ("", *OWN_PACKAGES):
            raise
        sys.exit(
            f"error: the command line needs {missing_package}, which is not installed. {INSTALL_ADVICE}"
        )
    except KeyboardInterrupt:  # `main` cannot handle it yet.
        from streamlog.model.command_failure import EXIT_INTERRUPTED

        sys.exit(EXIT_INTERRUPTED)
    run()


def _put_installed_modules_first() -> None:
    """Reorder `sys.path` so that a user's module, such as `queue.py`, cannot shadow a standard one."""
    standard_library = os.__file__.rsplit("/", 1)[0]
    priority_folders = [standard_library, f"{standard_library}/lib-dynload", INSTALL_DIRECTORY]
    sys.path[:] = [
        *priority_folders,
        *(folder for folder in sys.path if folder not in priority_folders),
    ]


if __name__ == "__main__":
    main()
