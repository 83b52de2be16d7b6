"""The `streamlog messaging binding` commands."""

from __future__ import annotations

from dataclasses import asdict, dataclass
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.messaging.options import (
    AmqpArgumentsOption,
    VhostFilterOption,
    VhostOption,
    parse_amqp_arguments,
    print_declaration_result,
    print_listing,
)
from streamlog.cli.option_groups import OptionGroup
from streamlog.cli.output import OutputFormat, OutputOption, print_note, print_result
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.messaging.entries import EXCHANGE, QUEUE, TOPIC
from streamlog.model.messaging.mqtt_topics import explain_foreign_wildcards
from streamlog.model.messaging.names import TOPIC_EXCHANGE

if TYPE_CHECKING:
    from streamlog.client import Admin

_COLUMNS: Final = ("source_kind", "source", "destination_kind", "destination", "key", "arguments")


def _name_option(flag: str, help_text: str) -> Any:
    return typer.Option(flag, metavar="NAME", help=help_text)


@dataclass(frozen=True, slots=True, kw_only=True)
class BindingOptions(OptionGroup):
    """The argument and the options that identify one binding."""

    source: Annotated[
        str, typer.Argument(metavar="SOURCE", help="The exchange that the messages come from.")
    ]
    queue: Annotated[
        str | None, _name_option("--to-queue", "The queue that gets the messages.")
    ] = None
    exchange: Annotated[
        str | None, _name_option("--to-exchange", "The exchange that routes them further.")
    ] = None
    topic: Annotated[
        str | None, _name_option("--to-topic", "The topic that stores them as records.")
    ] = None
    key: Annotated[
        str,
        typer.Option(
            "--key",
            metavar="KEY",
            help="The binding key. In a topic exchange, * matches one word, and # matches any number of"
            " words. Default: the empty key.",
            show_default=False,
        ),
    ] = ""
    from_topic: Annotated[
        bool, typer.Option("--from-topic", help="SOURCE is a topic. This needs --to-exchange.")
    ] = False
    vhost: VhostOption = "/"
    arguments: AmqpArgumentsOption = None

    def description_and_arguments(self) -> tuple[str, dict[str, str]]:
        """Return a description of the binding, and the keyword arguments that identify it to `Admin`.

        Raises CommandFailed unless exactly one destination is given.
        """
        destination_kind, destination = _require_one_queue_exchange_or_topic(
            "--to-", self.queue, self.exchange, self.topic
        )
        source_kind = TOPIC if self.from_topic else EXCHANGE
        text = f"binding from {source_kind} {self.source!r} to {destination_kind} {destination!r}"
        if self.key:
            text += f" with the key {self.key!r}"
        return text, {
            "source_kind": source_kind,
            "source": self.source,
            "destination_kind": destination_kind,
            "destination": destination,
            "key": self.key,
        }


async def list_bindings(
    admin: Admin,
    vhost: VhostFilterOption = None,
    queue: Annotated[str | None, _name_option("--queue", "Only bindings to this queue.")] = None,
    exchange: Annotated[
        str | None, _name_option("--exchange", "Only bindings from or to this exchange.")
    ] = None,
    topic: Annotated[
        str | None, _name_option("--topic", "Only bindings from or to this topic.")
    ] = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List the bindings, including those from and to topics."""
    is_filtered = (queue, exchange, topic) != (None, None, None)
    kind, name = (
        _require_one_queue_exchange_or_topic("--", queue, exchange, topic)
        if is_filtered
        else (None, None)
    )
    bindings = await admin.list_bindings(vhost=vhost, kind=kind, name=name)
    print_listing(
        bindings, output, "such bindings" if is_filtered else "bindings", ("vhost", *_COLUMNS)
    )


async def create_binding(
    admin: Admin, binding: BindingOptions, output: OutputOption = OutputFormat.TABLE
) -> None:
    """Bind a queue, an exchange or a topic to a source.

    With --from-topic, each new record of the topic is published to the exchange, with its key as the
    routing key. A binding from or to a topic works only while you keep your permissions on both ends.
    """
    description, binding_fields = binding.description_and_arguments()
    parsed_arguments = parse_amqp_arguments(binding.arguments)
    source = binding.source
    key = binding.key
    vhost = binding.vhost
    if wildcard_problem := explain_foreign_wildcards(source, key):
        raise CommandFailed(
            wildcard_problem + ", and 'streamlog mqtt bind' takes filters" * bool(binding.topic),
            EXIT_USAGE,
        )

    async def owners() -> list[str]:
        if not (name := source if binding.from_topic else binding.topic):
            return []  # Only a binding from or to a topic depends on its owner.
        bindings = await admin.list_bindings(vhost=vhost, kind=TOPIC, name=name)
        return [
            existing_binding.owner
            for existing_binding in bindings
            if existing_binding.arguments == parsed_arguments
            and binding_fields.items() <= asdict(existing_binding).items()
        ]

    previous_owners = await owners()
    was_created = await admin.declare_binding(
        **binding_fields, vhost=vhost, arguments=parsed_arguments
    )
    print_declaration_result(
        f"the {description}", output, created=was_created, owners=previous_owners + await owners()
    )
    if source == TOPIC_EXCHANGE and "/" in key:
        print_note(
            "a slash in this key matches a dot in an MQTT topic; the topic a/b has the key a.b"
        )
    if not (key or binding.from_topic):
        for exchange in await admin.list_exchanges(vhost=vhost, name=source):
            if exchange.type in {"direct", "topic"}:
                print_note(
                    "without --key, this binding matches only messages with an empty routing key"
                )


async def delete_binding(
    admin: Admin, binding: BindingOptions, output: OutputOption = OutputFormat.TABLE
) -> None:
    """Delete a binding.

    Give the options with which it was created. The destination keeps the messages that it has.
    """
    description, binding_fields = binding.description_and_arguments()
    parsed_arguments = parse_amqp_arguments(binding.arguments)
    if not await admin.delete_binding(
        **binding_fields, vhost=binding.vhost, arguments=parsed_arguments
    ):
        raise CommandFailed(
            f"the virtual host {binding.vhost!r} has no {description}; the key and the arguments must be"
            " those that 'streamlog messaging binding list' shows"
        )
    print_result(f"deleted the {description}", {"deleted": True}, output)


def _require_one_queue_exchange_or_topic(option_prefix: str, *names: str | None) -> tuple[str, str]:
    """Return the kind and name of the one queue, exchange or topic given. Raises CommandFailed."""
    kind_and_name_pairs = zip((QUEUE, EXCHANGE, TOPIC), names, strict=True)
    if (
        len(given_names := [(kind, name) for kind, name in kind_and_name_pairs if name is not None])
        != 1
    ):
        error_message = f"give exactly one of {option_prefix}queue, {option_prefix}exchange and {option_prefix}topic"
        raise CommandFailed(error_message, EXIT_USAGE)
    return given_names[0]


COMMANDS = CommandGroup(
    "binding",
    "Connect exchanges to queues, exchanges and topics.",
    CliCommand(
        "list",
        list_bindings,
        "streamlog messaging binding list",
        "streamlog messaging binding list --exchange events -o json",
    ),
    CliCommand(
        "create",
        create_binding,
        "streamlog messaging binding create events --to-queue mails --key 'order.*'",
        "streamlog messaging binding create events --to-topic orders --key '#'",
        "streamlog messaging binding create payments --from-topic --to-exchange events",
    ),
    CliCommand(
        "delete",
        delete_binding,
        "streamlog messaging binding delete events --to-queue mails --key 'order.*'",
        "streamlog messaging binding delete payments --from-topic --to-exchange events",
    ),
)
