"""Converts the options of the access commands into resources and ACLs."""

from __future__ import annotations

from typing import Annotated, Final

import typer

from streamlog.cli.completion import complete_groups, complete_topics
from streamlog.model.access.entries import (
    ANY,
    OPERATIONS,
    Acl,
    Operation,
    ResourceType,
    principal_of,
)
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.messaging.entities import dead_letter_queue, entity_name, is_dead_letter_queue
from streamlog.model.messaging.names import DEFAULT_VHOST, exchange_resource, stored_name

Resource = tuple[ResourceType, str]

_BY_WORD: Final = {each.name.lower().replace("_", "-"): each for each in Operation}

Principal = Annotated[
    str,
    typer.Argument(metavar="PRINCIPAL", help="A user name, Role:NAME, or '*' for all users."),
]
Topics = Annotated[
    list[str] | None,
    typer.Option(
        "--topic",
        metavar="NAME",
        help="A topic, or '*'; may be repeated.",
        autocompletion=complete_topics,
    ),
]
Groups = Annotated[
    list[str] | None,
    typer.Option(
        "--group",
        metavar="NAME",
        help="A consumer group, or '*'; may be repeated.",
        autocompletion=complete_groups,
    ),
]
Subjects = Annotated[
    list[str] | None,
    typer.Option(
        "--subject",
        metavar="NAME",
        help="A subject of the schema registry, or '*'; may be repeated.",
    ),
]
TransactionalIds = Annotated[
    list[str] | None,
    typer.Option(
        "--transactional-id",
        metavar="ID",
        help="The transactional id of a producer, or '*'; may be repeated.",
    ),
]
Exchanges = Annotated[
    list[str] | None,
    typer.Option(
        "--exchange",
        metavar="VHOST/NAME",
        help="An exchange, or '*'; may be repeated. Write the virtual host '/' as 'default'.",
    ),
]
MqttTopics = Annotated[
    list[str] | None,
    typer.Option(
        "--mqtt-topic",
        metavar="FILTER",
        help="An MQTT topic filter such as 'sensors/{user}/#', in which {user} is each user's own"
        " name; may be repeated. Write VHOST:FILTER for a virtual host other than '/'. It also"
        " covers NATS subjects, Redis channels and JMS topics: write a.b as a/b.",
    ),
]
ServiceBusQueues = Annotated[
    list[str] | None,
    typer.Option(
        "--servicebus-queue",
        metavar="PATH",
        help="A Service Bus queue, or TOPIC/subscriptions/NAME, with its dead-letter queue; may be"
        " repeated.",
    ),
]
ServiceBusTopics = Annotated[
    list[str] | None,
    typer.Option(
        "--servicebus-topic", metavar="NAME", help="A Service Bus topic; may be repeated."
    ),
]
Cluster = Annotated[
    bool, typer.Option("--cluster", help="The cluster itself: its nodes, users and ACLs.")
]
Prefix = Annotated[
    bool, typer.Option("--prefix", help="Match every name that begins with a given name.")
]
Operations = Annotated[
    list[str] | None,
    typer.Option(
        "--operation",
        metavar="NAMES",
        help=f"Operations, separated by commas or repeated: {', '.join(_BY_WORD)}.",
    ),
]
AsProducer = Annotated[bool, typer.Option("--producer", help="Shorthand for --operation write.")]
AsConsumer = Annotated[bool, typer.Option("--consumer", help="Shorthand for --operation read.")]


def entity_resources(
    queues: list[str] | None, topics: list[str] | None, *, prefix: bool = False
) -> list[Resource]:
    """Return the topics and exchanges by which ACLs name the entities of Service Bus."""
    paths, exchanges = ([entity_name(each) for each in given or ()] for given in (queues, topics))
    if any(prefix or not name or ANY in name for name in (*paths, *exchanges)):
        raise CommandFailed(
            "give the whole name of a Service Bus entity; to match many, use --prefix with"
            " --topic mq.default.PREFIX for queues, and --exchange default/PREFIX for topics",
            EXIT_USAGE,
        )
    paths += [dead_letter_queue(each) for each in paths if not is_dead_letter_queue(each)]
    return [
        *((ResourceType.TOPIC, stored_name(DEFAULT_VHOST, each)) for each in dict.fromkeys(paths)),
        *((ResourceType.EXCHANGE, exchange_resource(DEFAULT_VHOST, each)) for each in exchanges),
    ]


def resources_of(
    topics: list[str] | None,
    groups: list[str] | None,
    subjects: list[str] | None,
    transactional_ids: list[str] | None,
    exchanges: list[str] | None,
    mqtt_topics: list[str] | None,
    entities: list[Resource],
    cluster: bool,
    *,
    needed: bool = True,
) -> list[Resource]:
    """Return the named resources. Raises CommandFailed if they are `needed` and there are none."""
    resources = [
        *((ResourceType.TOPIC, name) for name in topics or ()),
        *((ResourceType.GROUP, name) for name in groups or ()),
        *((ResourceType.SUBJECT, name) for name in subjects or ()),
        *((ResourceType.TRANSACTIONAL_ID, name) for name in transactional_ids or ()),
        *((ResourceType.EXCHANGE, name) for name in exchanges or ()),
        *((ResourceType.MQTT_TOPIC, name) for name in mqtt_topics or ()),
        *entities,
        *[(ResourceType.CLUSTER, ANY)] * cluster,
    ]
    if needed and not resources:
        raise CommandFailed(
            "name a resource: --topic, --group, --subject, --transactional-id, --exchange,"
            " --mqtt-topic, --servicebus-queue, --servicebus-topic or --cluster",
            EXIT_USAGE,
        )
    for kind, name in resources:
        if name != ANY and name.endswith(ANY) and kind is not ResourceType.MQTT_TOPIC:
            raise CommandFailed(
                f"{name!r} is not a valid name; to match a prefix, use {name[:-1]!r} with --prefix",
                EXIT_USAGE,
            )
    return resources


def acls_of(
    principal: str,
    resources: list[Resource],
    words: list[str] | None,
    *,
    producer: bool,
    consumer: bool,
    prefix: bool,
    deny: bool,
) -> list[Acl]:
    """Return an ACL for each operation on each resource that supports it.

    Raises CommandFailed if an operation or a resource would be left without an ACL.
    """
    operations = [_operation(word) for each in words or () for word in each.split(",")]
    operations += [Operation.WRITE] * producer + [Operation.READ] * consumer
    if not operations:
        raise CommandFailed("name an operation: --operation, --producer or --consumer", EXIT_USAGE)
    who = principal_of(principal)
    acls = [
        Acl(who, operation, kind, name, prefix and name != ANY, deny)
        for kind, name in resources
        for operation in operations
        if operation in (Operation.ALL, *OPERATIONS[kind])
    ]
    kinds, used = {acl.resource_type for acl in acls}, {acl.operation for acl in acls}
    for kind, _ in resources:
        for operation in operations:
            if kind not in kinds or operation not in used:
                allowed = ", ".join(word for word in _BY_WORD if _BY_WORD[word] in OPERATIONS[kind])
                raise CommandFailed(
                    f"{kind.with_article} has no operation {operation.name.lower()}; "
                    f"its operations are {allowed}",
                    EXIT_USAGE,
                )
    return acls


def _operation(word: str) -> Operation:
    operation = _BY_WORD.get(word.strip().lower().replace("_", "-"))
    if operation is None:
        raise CommandFailed(
            f"--operation is {word!r}; use one of {', '.join(_BY_WORD)}", EXIT_USAGE
        )
    return operation
