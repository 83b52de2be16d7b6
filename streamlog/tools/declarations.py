"""Compares virtual hosts, exchanges, queues and bindings with a cluster, and creates them in stages.

A *declaration* is a kind ("virtual host", "exchange", "queue" or "binding") and its *options*,
which are the keyword arguments of the `Admin` method that creates it. `rabbitmq_import` and
`servicebus` both use this module. Each of them words a mismatch and handles a refusal in its own
way.

`cluster_file` does not use it, because it manages native topics and queues, which can be altered.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import asdict
from functools import partial
from typing import Any, Final, NamedTuple, TypeVar

from streamlog.client import Exchange, MessagingBinding, MessagingQueue
from streamlog.model.messaging.arguments import queue_options, serialize_arguments
from streamlog.tools.concurrency import map_concurrently

CALLS_AT_ONCE: Final = 8
EXCHANGE_ARGUMENTS: Final = ("alternate-exchange", "x-delayed-type")
"""The arguments of an exchange that have an effect."""

ChangeT = TypeVar("ChangeT")


class DeclarationMismatch(NamedTuple):
    """An option of an existing exchange or queue whose value differs from the one to be imported."""

    name: str
    existing: Any
    wanted: Any


def declaration_options_of(
    entity: Exchange | MessagingQueue | MessagingBinding,
) -> dict[str, Any]:
    """Return an existing exchange, queue or binding as keyword arguments of its `Admin` declaration."""
    if isinstance(entity, Exchange):
        return asdict(entity) | {"exchange_type": entity.type}
    return asdict(entity)


def find_mismatches(
    kind: str, existing_options: Mapping[str, Any], requested_options: Mapping[str, Any]
) -> list[DeclarationMismatch]:
    """Return the options of an existing exchange or queue that differ from the requested ones.

    Only the options in `requested_options` are compared. Its `arguments`, such as `x-max-length`, are compared one
    by one, by their effect. So an argument without an effect is ignored, and a queue's missing argument
    equals its default.
    """

    def effective_values(options: Mapping[str, Any]) -> dict[str, object]:
        values = {name: options[name] for name in requested_options}
        arguments = values.pop("arguments", {})
        if kind == "queue":
            return values | queue_options(serialize_arguments(arguments)).by_argument_name()
        return values | {name: arguments.get(name) for name in EXCHANGE_ARGUMENTS}

    requested_values = effective_values(requested_options)
    return [
        DeclarationMismatch(name, value, requested_values[name])
        for name, value in effective_values(existing_options).items()
        if value != requested_values[name]
    ]


async def apply_in_stages(
    stages: Iterable[Iterable[ChangeT]], apply: Callable[[ChangeT], Awaitable[object]]
) -> None:
    """Apply the changes of each stage concurrently, and finish a stage before the next begins.

    The first error cancels the rest of its stage, and is raised.
    """
    for stage in stages:
        calls = [partial(apply, change) for change in stage]
        await map_concurrently(calls, lambda call: call(), CALLS_AT_ONCE)
