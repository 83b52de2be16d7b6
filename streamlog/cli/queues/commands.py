"""Declares the `streamlog queue` commands and their examples."""

from __future__ import annotations

from streamlog.cli.command import Command, Group
from streamlog.cli.queues import change, dead_letters, describe
from streamlog.cli.queues.receive import receive
from streamlog.cli.queues.work import work

QUEUE = Group(
    "queue",
    "Manage work queues, and receive their messages.",
    Command(
        "create",
        change.create,
        "streamlog queue create mails",
        "streamlog queue create orders.work --topic orders",
        "streamlog queue create billing -t orders -t returns --set order=key --set lease.ms=2m",
        "streamlog queue create large -t orders --key 'eu.#' --header 'amount~=1000..' --from-end",
    ),
    Command(
        "list",
        describe.list_queues,
        "streamlog queue list",
        "streamlog queue list --prefix orders. -o json",
    ),
    Command("describe", describe.describe, "streamlog queue describe orders.work"),
    Command(
        "watch",
        describe.watch_queues,
        "streamlog queue watch",
        "streamlog queue watch orders.work --interval 10 -o json",
    ),
    Command(
        "alter",
        change.alter,
        "streamlog queue alter orders.work --set paused=true",
        "streamlog queue alter orders.work --unset paused --set deliveries.per.second=50",
        "streamlog queue alter orders.work --topic returns --not-header test",
    ),
    Command(
        "receive",
        receive,
        "streamlog queue receive orders.work -n 10 -o json",
        "streamlog queue receive orders.work --then ack --timeout 60",
    ),
    Command(
        "work",
        work,
        "streamlog queue work shop.mails:send",
        "streamlog queue work shop.pictures:resize -q pictures --processes 4 --time-limit 5m",
    ),
    Group(
        "dlq",
        "Inspect, redrive and purge dead letters.",
        Command(
            "list",
            dead_letters.list_letters,
            "streamlog queue dlq list orders.work",
            "streamlog queue dlq list orders.work --since -1h --key 'eu.#' -o json",
        ),
        Command("show", dead_letters.show, "streamlog queue dlq show orders.work 0/17"),
        Command(
            "redrive",
            dead_letters.redrive,
            "streamlog queue dlq redrive orders.work --error Timeout --dry-run",
            "streamlog queue dlq redrive orders.work --rate 20 --yes",
        ),
        Command(
            "purge",
            dead_letters.purge,
            "streamlog queue dlq purge orders.work --id 0/17",
            "streamlog queue dlq purge orders.work --until -30d --yes",
        ),
    ),
    Command("seek", change.seek, "streamlog queue seek orders.work --to -2h --dry-run"),
    Command("purge", change.purge, "streamlog queue purge orders.work --dry-run"),
    Command("delete", change.delete, "streamlog queue delete orders.work --yes"),
)
