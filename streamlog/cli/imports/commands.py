"""Declares the `streamlog import` commands, and handles the options of `streamlog import kafka`."""

from __future__ import annotations

import sys
from functools import lru_cache
from pathlib import Path
from typing import Annotated, Final

import typer

from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.completion import complete_settings
from streamlog.cli.escaping import escape_multiline_text
from streamlog.cli.imports.rabbitmq import RABBITMQ
from streamlog.cli.options import DryRunFlag, replication_factor_option
from streamlog.cli.output import OutputFormat, OutputOption
from streamlog.cli.remote import run_command
from streamlog.cli.target import TargetCluster
from streamlog.cli.topics.change import parse_setting_pairs
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.internal_topics import is_internal
from streamlog.model.settings.topic import TOPIC_SETTINGS

PRINTED_NOTES_CACHE_SIZE: Final = 20_000
"""How many distinct notes for the user an import remembers, so that it prints each of them only once."""


def import_kafka(
    topics: Annotated[
        list[str], typer.Argument(metavar="TOPIC...", help="The Kafka topics to copy.")
    ],
    source: Annotated[
        str,
        typer.Option(
            "--from", metavar="ADDRESSES", help="host:port of Kafka's brokers, separated by commas."
        ),
    ],
    from_config: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            help="The TLS and SASL settings for Kafka, in a properties file of Kafka's tools "
            "or of kcat.",
        ),
    ] = None,
    groups: Annotated[
        list[str] | None,
        typer.Option(
            "--group",
            "-g",
            metavar="GROUP",
            help="Copy only this consumer group's offsets; may be repeated.",
        ),
    ] = None,
    config: Annotated[
        list[str] | None,
        typer.Option(
            "--config",
            "--set",
            "-c",
            metavar="KEY=VALUE",
            help="Override a setting of the source topics; may be repeated.",
            autocompletion=complete_settings,
        ),
    ] = None,
    replication_factor: Annotated[
        int,
        replication_factor_option(
            "Replicas per partition of new topics, 1 to 7. 0 uses the cluster's default.", low=0
        ),
    ] = 0,
    follow: Annotated[
        bool, typer.Option(help="Keep copying new records after catching up, or exit.")
    ] = True,
    finish: Annotated[
        bool,
        typer.Option(
            "--finish",
            help="Copy the remaining records, check that the source is idle, turn retention "
            "on, and exit.",
        ),
    ] = False,
    skip_deleted: Annotated[
        bool,
        typer.Option(
            "--skip-deleted", help="Continue if the source deleted records before they were copied."
        ),
    ] = False,
    skip_invalid: Annotated[
        bool, typer.Option("--skip-invalid", help="Skip records that exceed this cluster's limits.")
    ] = False,
    allow_mixed: Annotated[
        bool,
        typer.Option(
            "--allow-mixed",
            help="Continue even if other producers have written to the destination topic.",
        ),
    ] = False,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
    *,
    target: TargetCluster,
) -> None:
    """Copy topics and consumer group offsets from Kafka.

    The command follows the source until you switch over with --finish. It changes nothing in Kafka.
    If it is interrupted, run the same command on any machine to resume. Each record is copied once.
    Progress is stored in the topic TOPIC.kafka-import.
    """
    from streamlog.client.connections.cluster_metadata import parse_bootstrap
    from streamlog.client.extras import require_extra
    from streamlog.tools.kafka_import.properties import security_settings

    for name in filter(is_internal, topics):
        raise CommandFailed(
            f"{name} is an internal topic, so leave it out; consumer group offsets are "
            "copied with their topics",
            EXIT_USAGE,
        )
    try:
        require_extra("kafka", "confluent_kafka")
        addresses = ",".join(parse_bootstrap(source))
    except ModuleNotFoundError as error:
        raise CommandFailed(str(error)) from None
    except ValueError:
        raise CommandFailed(f"--from {source!r} is not host:port,host:port", EXIT_USAGE) from None
    try:
        kafka_security_settings = security_settings(from_config) if from_config else {}
    except ValueError as error:
        raise CommandFailed(str(error), EXIT_USAGE) from None
    from streamlog.cli.imports.report import run_import
    from streamlog.tools.kafka_import.partition_copy import ToleratedImportProblems
    from streamlog.tools.kafka_import.session import ImportRequest

    @lru_cache(PRINTED_NOTES_CACHE_SIZE)
    def note(text: str) -> None:
        erase_progress = "\r\x1b[K" if sys.stderr.isatty() else ""
        typer.echo(f"{erase_progress}note: {escape_multiline_text(text)}", err=True)

    request = ImportRequest(
        addresses,
        kafka_security_settings,
        topics=sorted(set(topics)),
        groups=sorted(set(groups or ())),
        settings=parse_setting_pairs(config or [], TOPIC_SETTINGS),
        replication_factor=replication_factor,
        tolerance=ToleratedImportProblems(note, skip_deleted, skip_invalid, allow_mixed),
    )
    import_coroutine = run_import(
        request, target, dry_run=dry_run, follow=follow, finish=finish, output=output
    )
    run_command(import_coroutine, target)


IMPORT = CommandGroup(
    "import",
    "Copy Kafka's topics or RabbitMQ's definitions.",
    CliCommand(
        "kafka",
        import_kafka,
        "streamlog import kafka --from kafka1:9092 orders payments --dry-run",
        "streamlog import kafka --from kafka1:9093 --from-config client.properties orders",
        "streamlog import kafka --from kafka1:9092 orders payments --finish",
    ),
    RABBITMQ,
)
