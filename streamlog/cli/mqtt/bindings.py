"""The commands that connect MQTT to topics, by bindings of the exchange `amq.topic`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from streamlog.cli.command import CliCommand
from streamlog.cli.completion import complete_topics
from streamlog.cli.messaging.options import (
    VhostFilterOption,
    VhostOption,
    description_to_row,
    print_declaration_result,
)
from streamlog.cli.output import OutputFormat, OutputOption, print_note, print_result, print_rows
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

if TYPE_CHECKING:
    from streamlog.client import Admin

FilterArgument = Annotated[
    str | None,
    typer.Argument(metavar="[FILTER]", help="An MQTT topic filter, such as 'sensors/#'."),
]
ToTopicOption = Annotated[
    str | None,
    typer.Option(
        metavar="NAME",
        help="The topic that stores the messages that match FILTER.",
        autocompletion=complete_topics,
    ),
]
FromTopicOption = Annotated[
    str | None,
    typer.Option(
        metavar="NAME",
        help="The topic whose new records go to MQTT subscribers. It takes no FILTER.",
        autocompletion=complete_topics,
    ),
]


async def create_binding(
    admin: Admin,
    topic_filter: FilterArgument = None,
    to_topic: ToTopicOption = None,
    from_topic: FromTopicOption = None,
    vhost: VhostOption = "/",
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Store MQTT messages in a topic, or the reverse.

    In both directions, a record's key is the MQTT topic with its slashes and dots exchanged. The topic
    sensors/d1 has the key sensors.d1. The binding works only while you keep your permissions.
    """
    description = _binding_text(topic_filter, to_topic, from_topic)
    was_created = await admin.bind_mqtt(
        topic_filter, to_topic=to_topic, from_topic=from_topic, vhost=vhost
    )
    print_declaration_result(f"the {description}", output, created=was_created)
    if from_topic:
        print_note(
            "write record keys with dots: the key commands.d1 goes to the MQTT topic commands/d1"
        )
    elif topic_filter and "*" in topic_filter:
        print_note(
            "* is an ordinary character in MQTT; + matches one level, and # matches all the rest"
        )
    topic = to_topic or from_topic
    bindings = await admin.list_mqtt_bindings(vhost=vhost)
    if topic in {binding.to_topic for binding in bindings} & {
        binding.from_topic for binding in bindings
    }:
        print_note(
            f"{topic} is bound in both directions, so subscribers get its MQTT messages twice"
        )


async def delete_binding(
    admin: Admin,
    topic_filter: FilterArgument = None,
    to_topic: ToTopicOption = None,
    from_topic: FromTopicOption = None,
    vhost: VhostOption = "/",
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Delete a binding between MQTT and a topic.

    Give the arguments with which it was created. The topic keeps its records.
    """
    description = _binding_text(topic_filter, to_topic, from_topic)
    if not await admin.unbind_mqtt(
        topic_filter, to_topic=to_topic, from_topic=from_topic, vhost=vhost
    ):
        raise CommandFailed(
            f"the virtual host {vhost!r} has no {description}; 'streamlog mqtt bindings' lists them"
        )
    print_result(f"deleted the {description}", {"deleted": True}, output)


async def list_bindings(
    admin: Admin, vhost: VhostFilterOption = None, output: OutputOption = OutputFormat.TABLE
) -> None:
    """List the bindings between MQTT and topics."""
    rows = list(map(description_to_row, await admin.list_mqtt_bindings(vhost=vhost)))
    print_rows(rows, output, none="no topic is bound to MQTT; 'streamlog mqtt bind' binds one")


def _binding_text(topic_filter: str | None, to_topic: str | None, from_topic: str | None) -> str:
    if topic_filter and to_topic and from_topic is None:
        return f"binding from the MQTT filter {topic_filter!r} to the topic {to_topic}"
    if from_topic and topic_filter is None and to_topic is None:
        return f"binding from the topic {from_topic} to MQTT subscribers"
    raise CommandFailed("give a quoted FILTER and --to-topic, or only --from-topic", EXIT_USAGE)


COMMANDS = (
    CliCommand(
        "bind",
        create_binding,
        "streamlog mqtt bind 'sensors/#' --to-topic readings",
        "streamlog mqtt bind --from-topic commands",
    ),
    CliCommand(
        "unbind",
        delete_binding,
        "streamlog mqtt unbind 'sensors/#' --to-topic readings",
        "streamlog mqtt unbind --from-topic commands",
    ),
    CliCommand(
        "bindings", list_bindings, "streamlog mqtt bindings", "streamlog mqtt bindings -o json"
    ),
)
