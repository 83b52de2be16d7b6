"""Declares the `streamlog group` commands and their examples."""

from __future__ import annotations

from streamlog.cli.command import Command, Group
from streamlog.cli.groups.delete import delete, delete_offsets
from streamlog.cli.groups.describe import describe, list_groups
from streamlog.cli.groups.reset import reset

GROUP = Group(
    "group",
    "Inspect, reset and delete consumer groups.",
    Command(
        "list",
        list_groups,
        "streamlog group list",
        "streamlog group list --lag",
        "streamlog group list --lag --watch",
        "streamlog group list -o json",
    ),
    Command(
        "describe",
        describe,
        "streamlog group describe billing",
        "streamlog group describe billing --watch",
        "streamlog group describe billing -o json",
        "streamlog group describe billing -o csv",
        "streamlog group describe billing --watch --interval 10 -o json",
    ),
    Command(
        "reset",
        reset,
        "streamlog group reset billing --to earliest",
        "streamlog group reset billing --topic orders --to 2026-01-31T00:00Z --yes",
        "streamlog group reset billing --topic orders:0,3 --to 120000 --yes",
        "streamlog group reset billing --to -2h --yes",
        "streamlog group reset billing --shift -1000 --yes",
        "streamlog group reset billing --from-file billing.csv --yes",
        "streamlog group describe billing -o csv |"
        " streamlog group reset billing-2 --from-file - --create --yes",
    ),
    Command(
        "delete",
        delete,
        "streamlog group delete billing --dry-run",
        "streamlog group delete billing --yes",
    ),
    Command(
        "delete-offsets",
        delete_offsets,
        "streamlog group delete-offsets billing --topic old-orders --yes",
        "streamlog group delete-offsets billing --topic orders:4-7 --dry-run",
    ),
)
