"""Delivers a generated password or API key to the user, on the screen or in a new file.

Invariant: a secret that may have taken effect reaches its owner, even after a timeout or Ctrl-C.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated

import typer

from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

SaveToOption = Annotated[
    Path | None,
    typer.Option(
        metavar="FILE",
        help="Write the secret to a new file that only you can read. Default: print it once.",
    ),
]


@dataclass(frozen=True, slots=True)
class GeneratedSecret:
    """A generated password or API key, and the `--save-to` file for it, if there is one.

    The constructor raises CommandFailed if that file already exists.
    """

    name: str
    value: str = field(repr=False)
    file: Path | None

    def __post_init__(self) -> None:
        if self.file is not None and os.path.lexists(self.file):
            raise CommandFailed(f"--save-to {self.file} exists; name a new file", EXIT_USAGE)

    @property
    def output_fields(self) -> dict[str, str]:
        """The field to add to the command's output: the secret, or the name of the file that holds it."""
        return {f"{self.name}_file": str(self.file)} if self.file else {self.name: self.value}

    @contextmanager
    def preserve_on_failure(self) -> Iterator[None]:
        """Ensure that the user gets the secret, even if the request that activates it fails.

        Send the request inside the block. The `--save-to` file is written first, and is deleted again
        only if the cluster certainly refused the change. Raises CommandFailed if the file cannot be
        written.
        """
        from streamlog.client import ClientError

        if self.file:
            self._write_file(self.file)
        try:
            yield
        except BaseException as error:
            was_refused = isinstance(error, ClientError) and not error.indefinite
            if not was_refused and not isinstance(error, ValueError):
                location_or_value = f"in {self.file}" if self.file else self.value
                typer.echo(f"if the change was made, the {self.name} is {location_or_value}")
            elif self.file:
                self.file.unlink(missing_ok=True)
            raise

    def _write_file(self, path: Path) -> None:
        try:
            with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
                print(self.value, file=file, flush=True)
                os.fsync(file)
        except OSError as error:
            raise CommandFailed(
                f"cannot write {path}: {error.strerror}; nothing was changed", EXIT_USAGE
            ) from error
