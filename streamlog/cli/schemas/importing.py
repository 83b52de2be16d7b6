"""The `streamlog schema import` command."""

from __future__ import annotations

from base64 import b64encode
from contextlib import closing
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from streamlog.cli.output import (
    OutputFormat,
    OutputOption,
    echo,
    format_count,
    print_note,
    print_result,
)
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

if TYPE_CHECKING:
    from streamlog.client import Admin


async def import_registry(
    admin: Admin,
    url: Annotated[str, typer.Argument(metavar="URL", help="The URL of the other registry.")],
    source_user: Annotated[
        str, typer.Option(metavar="NAME", help="The user or API key id at the other registry.")
    ] = "",
    source_password_file: Annotated[
        Path | None, typer.Option(metavar="FILE", help="A file with the password of --source-user.")
    ] = None,
    source_token_file: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="A file with a bearer token for the other registry."),
    ] = None,
    source_ca_file: Annotated[
        str | None,
        typer.Option(
            metavar="FILE", help="The CA of the other registry. Default: the system's CAs."
        ),
    ] = None,
    force: Annotated[
        bool, typer.Option("--force", help="Import even if this registry already has versions.")
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Copy another registry, with its ids and versions.

    Records that were written with the other registry stay readable. The command puts this registry
    into the mode IMPORT and leaves it there, so you can repeat it to copy newer versions. It exits
    with code 1 if anything could not be copied.
    """
    from streamlog.gateways.registry.importing import RegistryImport, SourceRegistry

    authorization = _authorization_header(source_user, source_password_file, source_token_file)
    with closing(SourceRegistry(url, authorization, source_ca_file)) as source:
        report = await RegistryImport(source, admin).run(force=force)
    counts_text = (
        f"{format_count(report.versions, 'version')} of {format_count(report.subjects, 'subject')}"
    )
    print_result(f"imported {counts_text}", asdict(report), output)
    for failure in report.failures:
        echo(f"not imported: {failure}", err=True)
    print_note(
        "the registry is in the mode IMPORT; when no client uses the other registry any more,"
        " run: streamlog schema config --mode READWRITE"
    )
    if report.failures:
        raise CommandFailed(f"{format_count(len(report.failures), 'item')} could not be imported")


def _authorization_header(user: str, password_file: Path | None, token_file: Path | None) -> str:
    from streamlog.client.connections.credential_files import read_password, read_token

    if bool(user) != bool(password_file) or (user and token_file):
        raise CommandFailed(
            "give --source-user with --source-password-file, or only --source-token-file",
            EXIT_USAGE,
        )
    if password_file:
        password = read_password("--source-password-file", password_file, once=True)
        return f"Basic {b64encode(f'{user}:{password}'.encode()).decode()}"
    if token_file:
        return f"Bearer {read_token('--source-token-file', token_file, once=True)}"
    return ""
