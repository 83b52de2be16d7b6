"""Declares the `streamlog group` commands and their examples."""

from __future__ import annotations

from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.groups.delete import delete_group, delete_offsets
from streamlog.cli.groups.describe import describe_group, list_groups
from streamlog.cli.groups.reset import reset_offsets

GROUP = CommandGroup(
    "group",
    "Inspect, reset and delete consumer groups.",
    CliCommand(
        "list",
        list_groups,
        "streamlog group list",
        "streamlog group list --lag",
        "streamlog group list --lag --watch",
        "streamlog group list -o json",
    ),
    CliCommand(
        "describe",
        describe_group,
        "streamlog group describe billing",
        "streamlog group describe billing --watch",
        "streamlog group describe billing -o json",
        "streamlog group describe billing -o csv",
        "streamlog group describe billing --watch --interval 10 -o json",
    ),
    CliCommand(
        "reset",
        reset_offsets,
        "streamlog group reset billing --to earliest",
        "streamlog group reset billing --topic orders --to 2026-01-31T00:00Z --yes",
        "streamlog group reset billing --topic orders:0,3 --to 120000 --yes",
        "streamlog group reset billing --to -2h --yes",
        "streamlog group reset billing --shift -1000 --yes",
        "streamlog group reset billing --from-file billing.csv --yes",
        "streamlog group describe billing -o csv |"
        " streamlog group reset billing-2 --from-file - --create --yes",
    ),
    CliCommand(
        "delete",
        delete_group,
        "streamlog group delete billing --dry-run",
        "streamlog group delete billing --yes",
    ),
    CliCommand(
        "delete-offsets",
        delete_offsets,
        "streamlog group delete-offsets billing --topic old-orders --yes",
        "streamlog group delete-offsets billing --topic orders:4-7 --dry-run",
    ),
)
