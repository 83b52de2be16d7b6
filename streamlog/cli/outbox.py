"""The `streamlog outbox` command."""

from __future__ import annotations

from functools import partial
from typing import Annotated

import typer

from streamlog.cli.command import Command
from streamlog.cli.output import note
from streamlog.cli.remote import client_of, run
from streamlog.cli.target import Target
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed


def outbox(
    dsn: Annotated[
        str | None,
        typer.Option(
            "--dsn",
            metavar="DSN",
            help="PostgreSQL's URI or connection string. The password comes from ~/.pgpass or"
            " passfile=FILE.",
        ),
    ] = None,
    table: Annotated[
        str,
        typer.Option(
            metavar="NAME", help="The table, as TABLE or SCHEMA.TABLE. The name is case-sensitive."
        ),
    ] = "outbox",
    print_sql: Annotated[
        bool, typer.Option("--print-sql", help="Print the SQL that creates the table, and exit.")
    ] = False,
    *,
    target: Target,
) -> None:
    """Move the rows of a PostgreSQL table into topics.

    Each committed row is stored once, in order per key, and then deleted. The command runs until it
    is stopped. Additional readers of the same table wait as standbys.
    """
    if not (dsn or print_sql):
        raise CommandFailed(
            "give --dsn postgresql://USER@HOST/DATABASE, or --print-sql", EXIT_USAGE
        )
    try:
        import psycopg  # noqa: F401 - it also fails for lack of libpq
    except ImportError:
        raise CommandFailed(
            "psycopg is not installed. In a clone of streamlog, run: pip install '.[all]'"
        ) from None
    from streamlog.tools.outbox.sessions import read_outbox
    from streamlog.tools.outbox.table import DEFINITION, connection_options, quoted

    if dsn and not print_sql:
        new_client = partial(client_of, target, unknown_topic_wait_ms=0)
        run(read_outbox(connection_options(dsn), quoted(table), new_client, note), target)
    else:
        typer.echo(DEFINITION.format(table=quoted(table)))


OUTBOX = Command(
    "outbox",
    outbox,
    "streamlog outbox --print-sql",
    "streamlog outbox --dsn postgresql://reader@db/shop",
)
