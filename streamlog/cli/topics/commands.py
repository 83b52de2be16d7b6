"""Declares the `topic` and `offsets` commands and their examples."""

from __future__ import annotations

from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.topics import change, describe
from streamlog.cli.topics.erase import check_erasure, erase
from streamlog.cli.topics.trim import trim_topic

TOPIC = CommandGroup(
    "topic",
    "Create, inspect, change and delete topics.",
    CliCommand(
        "create",
        change.create_topic,
        "streamlog topic create orders --partitions 6",
        "streamlog topic create audit -p 3 -r 3 -c retention.ms=unlimited -c segment.bytes=64MiB",
    ),
    CliCommand(
        "list",
        describe.list_topics,
        "streamlog topic list",
        "streamlog topic list --size",
        "streamlog topic list -o json",
    ),
    CliCommand(
        "describe",
        describe.describe_topic,
        "streamlog topic describe orders",
        "streamlog topic describe orders -o json",
    ),
    CliCommand(
        "alter",
        change.alter_topic,
        "streamlog topic alter orders --set retention.ms=30d --set segment.bytes=64MiB",
        "streamlog topic alter orders --unset retention.ms --dry-run",
        "streamlog topic alter orders --replication-factor 3",
    ),
    CliCommand(
        "add-partitions",
        change.add_partitions,
        "streamlog topic add-partitions orders 12 --dry-run",
        "streamlog topic add-partitions orders 12 --yes",
    ),
    CliCommand(
        "delete",
        change.delete_topics,
        "streamlog topic delete orders --dry-run",
        "streamlog topic delete orders returns --yes",
    ),
    CliCommand(
        "trim",
        trim_topic,
        "streamlog topic trim orders --before -7d --dry-run",
        "streamlog topic trim orders --before 2026-01-31T00:00Z --yes",
        "streamlog topic trim orders --before 120000 --partition 0 --yes",
        "streamlog topic trim orders --before end --yes",
    ),
    CliCommand(
        "erase",
        erase,
        "streamlog topic erase orders --key customer-4711 --dry-run",
        "streamlog topic erase orders --key customer-4711 --key customer-815",
        "streamlog topic erase orders --keys-from keys.txt --key-encoding hex --yes -o json",
    ),
    CliCommand(
        "check-erasure",
        check_erasure,
        "streamlog topic check-erasure orders RECEIPT",
        "streamlog topic check-erasure orders RECEIPT --timeout 600 -o json",
    ),
)

OFFSETS = CliCommand(
    "offsets",
    describe.show_offsets,
    "streamlog offsets orders",
    "streamlog offsets orders --at 2026-01-31T00:00Z",
    "streamlog offsets orders --at -1h -o json",
)
