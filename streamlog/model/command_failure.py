"""Defines how a command reports a failure: with one line, no traceback and a known exit code."""

from __future__ import annotations

from streamlog.model.redaction import redact_urls

EXIT_FAILED = 1
"""The exit code of a command that was understood, but could not be carried out."""
EXIT_USAGE = 2
"""The exit code for a mistake in the command line, the environment or a configuration file."""
EXIT_DRIFT = 3
"""The exit code if the cluster differs from its definition file, as opposed to being down."""
EXIT_INTERRUPTED = 130
"""The exit code after Ctrl-C. As in shells, it is 128 plus the number of SIGINT."""
EXIT_CLOSED_PIPE = 141
"""The exit code if the output's reader closed the pipe. It is 128 plus the number of SIGPIPE."""


class CommandFailed(Exception):
    """An error that ends a command with a message for the user. The command line's `main` catches it."""

    def __init__(self, message: str, exit_code: int = EXIT_FAILED) -> None:
        self.message = redact_urls(message)
        self.exit_code = exit_code
        super().__init__(self.message)
