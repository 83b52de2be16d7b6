"""The `streamlog outbox` command."""

from __future__ import annotations

from functools import partial
from typing import Annotated

import typer

from streamlog.cli.command import CliCommand
from streamlog.cli.output import print_note
from streamlog.cli.remote import new_command_client, run_command
from streamlog.cli.target import TargetCluster
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed


def run_outbox_reader(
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
    target: TargetCluster,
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
    from streamlog.tools.outbox.table import CREATE_TABLE_SQL, connection_options, quote_table_name

    if dsn and not print_sql:
        new_client = partial(new_command_client, target, unknown_topic_wait_ms=0)
        run_command(
            read_outbox(connection_options(dsn), quote_table_name(table), new_client, print_note),
            target,
        )
    else:
        typer.echo(CREATE_TABLE_SQL.format(table=quote_table_name(table)))


OUTBOX = CliCommand(
    "outbox",
    run_outbox_reader,
    "streamlog outbox --print-sql",
    "streamlog outbox --dsn postgresql://reader@db/shop",
)
