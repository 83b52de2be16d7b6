"""Declares the `streamlog queue` commands and their examples."""

from __future__ import annotations

from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.queues import change, dead_letters, describe
from streamlog.cli.queues.receive import receive_messages
from streamlog.cli.queues.work import run_workers

QUEUE = CommandGroup(
    "queue",
    "Manage work queues, and receive their messages.",
    CliCommand(
        "create",
        change.create_queue,
        "streamlog queue create mails",
        "streamlog queue create orders.work --topic orders",
        "streamlog queue create billing -t orders -t returns --set order=key --set lease.ms=2m",
        "streamlog queue create large -t orders --key 'eu.#' --header 'amount~=1000..' --from-end",
    ),
    CliCommand(
        "list",
        describe.list_queues,
        "streamlog queue list",
        "streamlog queue list --prefix orders. -o json",
    ),
    CliCommand("describe", describe.describe_queue, "streamlog queue describe orders.work"),
    CliCommand(
        "watch",
        describe.watch_queues,
        "streamlog queue watch",
        "streamlog queue watch orders.work --interval 10 -o json",
    ),
    CliCommand(
        "alter",
        change.alter_queue,
        "streamlog queue alter orders.work --set paused=true",
        "streamlog queue alter orders.work --unset paused --set deliveries.per.second=50",
        "streamlog queue alter orders.work --topic returns --not-header test",
    ),
    CliCommand(
        "receive",
        receive_messages,
        "streamlog queue receive orders.work -n 10 -o json",
        "streamlog queue receive orders.work --then ack --timeout 60",
    ),
    CliCommand(
        "work",
        run_workers,
        "streamlog queue work shop.mails:send",
        "streamlog queue work shop.pictures:resize -q pictures --processes 4 --time-limit 5m",
    ),
    CommandGroup(
        "dlq",
        "Inspect, redrive and purge dead letters.",
        CliCommand(
            "list",
            dead_letters.list_dead_letters,
            "streamlog queue dlq list orders.work",
            "streamlog queue dlq list orders.work --since -1h --key 'eu.#' -o json",
        ),
        CliCommand(
            "show", dead_letters.show_dead_letter, "streamlog queue dlq show orders.work 0/17"
        ),
        CliCommand(
            "redrive",
            dead_letters.redrive_dead_letters,
            "streamlog queue dlq redrive orders.work --error Timeout --dry-run",
            "streamlog queue dlq redrive orders.work --rate 20 --yes",
        ),
        CliCommand(
            "purge",
            dead_letters.purge_dead_letters,
            "streamlog queue dlq purge orders.work --id 0/17",
            "streamlog queue dlq purge orders.work --until -30d --yes",
        ),
    ),
    CliCommand("seek", change.seek_queue, "streamlog queue seek orders.work --to -2h --dry-run"),
    CliCommand("purge", change.purge_queue, "streamlog queue purge orders.work --dry-run"),
    CliCommand("delete", change.delete_queue, "streamlog queue delete orders.work --yes"),
)
