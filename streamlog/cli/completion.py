"""Shell completion for topics, consumer groups, queues, profiles and settings.

On any error, completion offers nothing and prints nothing, because the user is typing.
"""

from __future__ import annotations

import asyncio
import os
import shlex
from collections.abc import Awaitable, Callable
from typing import Annotated, Final

import typer

from streamlog.cli import profiles
from streamlog.cli.names import fetch_group_names, fetch_queue_names, fetch_topic_names
from streamlog.cli.target import TargetCluster, resolve_target
from streamlog.model.command_failure import CommandFailed

NameLister = Callable[[TargetCluster], Awaitable[list[str]]]

CLUSTER_TIMEOUT_S: Final = 0.5
"""How long shell completion waits for the cluster to list the names of topics, groups or queues."""


def complete_topics(context: typer.Context, incomplete: str) -> list[str]:
    """Complete a topic name from the cluster that the command line selects."""
    given_topics = context.params.get("topics") or ()
    names = _fetch_names(context, fetch_topic_names)
    return [name for name in names if name.startswith(incomplete) and name not in given_topics]


def complete_groups(context: typer.Context, incomplete: str) -> list[str]:
    """Complete a consumer group name from the cluster that the command line selects."""
    # Other users choose these names, and the shell inserts them without quotes.
    names = (name for name in _fetch_names(context, fetch_group_names) if shlex.quote(name) == name)
    return [name for name in names if name.startswith(incomplete)]


def complete_queues(context: typer.Context, incomplete: str) -> list[str]:
    """Complete a queue name from the cluster that the command line selects."""
    return [
        name for name in _fetch_names(context, fetch_queue_names) if name.startswith(incomplete)
    ]


def _fetch_names(context: typer.Context, list_names: NameLister) -> list[str]:
    """Fetch topic, group or queue names for shell completion. Return [] on any error.

    The connection options that the user has typed so far select the cluster.
    """
    options = dict(context.params)
    options["user"] = options.get("login", options.get("user"))
    try:
        target = resolve_target(options.get("bootstrap"), options.get("profile"), os.environ)
        return asyncio.run(
            _fetch_names_within_timeout(
                target.with_credentials(options, os.environ, ask=False), list_names
            )
        )
    except Exception:
        return []


async def _fetch_names_within_timeout(target: TargetCluster, list_names: NameLister) -> list[str]:
    """Fetch the names for shell completion, and give up after CLUSTER_TIMEOUT_S.

    Raises TimeoutError, OSError or ClientError.
    """
    from streamlog.client import Admin  # The import must not count against the timeout.

    del Admin
    async with asyncio.timeout(CLUSTER_TIMEOUT_S):
        host, _, port = target.addresses[0].rpartition(":")
        _, writer = await asyncio.open_connection(host.strip("[]"), int(port))
        writer.close()
        return await list_names(target)


def complete_profiles(incomplete: str) -> list[str]:
    try:
        bootstraps_by_profile = profiles.load_profiles(
            profiles.profiles_file(os.environ)
        ).bootstraps
    except CommandFailed:
        return []
    return [name for name in sorted(bootstraps_by_profile) if name.startswith(incomplete)]


def complete_settings(incomplete: str) -> list[str]:
    """Complete the key of a topic setting, followed by an equals sign."""
    return [f"{key}=" for key in complete_setting_keys(incomplete)]


def complete_setting_keys(incomplete: str) -> list[str]:
    """Complete the key of a topic setting."""
    from streamlog.model.settings.topic import TOPIC_SETTINGS

    return [key for key in sorted(TOPIC_SETTINGS) if key.startswith(incomplete)]


TopicArgument = Annotated[
    str, typer.Argument(metavar="TOPIC", help="Name of the topic.", autocompletion=complete_topics)
]
GroupArgument = Annotated[
    str,
    typer.Argument(
        metavar="GROUP", help="Name of the consumer group.", autocompletion=complete_groups
    ),
]
QueueArgument = Annotated[
    str, typer.Argument(metavar="QUEUE", help="Name of the queue.", autocompletion=complete_queues)
]
