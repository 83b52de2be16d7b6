"""Defines how a command reports a failure: with one line, no traceback and a known exit code."""

from __future__ import annotations

from streamlog.model.redaction import redact_urls

EXIT_FAILED = 1
"""The command was understood, but could not be carried out."""
EXIT_USAGE = 2
"""The command line, the environment or a configuration file is wrong."""
EXIT_DRIFT = 3
"""The cluster differs from a file. A script can tell that from a cluster that is down."""
EXIT_INTERRUPTED = 130
"""The user pressed Ctrl-C. As in shells, the code is 128 plus the number of SIGINT."""
EXIT_CLOSED_PIPE = 141
"""The reader of the output closed the pipe. The code is 128 plus the number of SIGPIPE."""


class CommandFailed(Exception):
    """An error that ends a command with a message for the user. The command line's `main` catches
    it.
    """

    def __init__(self, message: str, exit_code: int = EXIT_FAILED) -> None:
        self.message, self.exit_code = redact_urls(message), exit_code
        super().__init__(self.message)
