"""The options that name resources and operations, and their conversion into ACLs."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, Final

import typer

from streamlog.cli.completion import complete_groups, complete_topics
from streamlog.cli.option_groups import OptionGroup
from streamlog.model.access.entries import (
    ANY,
    OPERATIONS_BY_RESOURCE_TYPE,
    Acl,
    Operation,
    ResourceType,
    normalize_principal,
)
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.messaging.entities import (
    dead_letter_queue_name,
    entity_name,
    is_dead_letter_queue,
)
from streamlog.model.messaging.names import DEFAULT_VHOST, exchange_resource, stored_name

Resource = tuple[ResourceType, str]

_OPERATIONS_BY_NAME: Final = {each.name.lower().replace("_", "-"): each for each in Operation}

PrincipalArgument = Annotated[
    str,
    typer.Argument(metavar="PRINCIPAL", help="A user name, Role:NAME, or '*' for all users."),
]


@dataclass(frozen=True, slots=True, kw_only=True)
class ResourceOptions(OptionGroup):
    """The options, such as `--topic` and `--group`, that select the resources of an access command."""

    topics: Annotated[
        list[str] | None,
        typer.Option(
            "--topic",
            metavar="NAME",
            help="A topic, or '*'; may be repeated.",
            autocompletion=complete_topics,
        ),
    ] = None
    groups: Annotated[
        list[str] | None,
        typer.Option(
            "--group",
            metavar="NAME",
            help="A consumer group, or '*'; may be repeated.",
            autocompletion=complete_groups,
        ),
    ] = None
    subjects: Annotated[
        list[str] | None,
        typer.Option(
            "--subject",
            metavar="NAME",
            help="A subject of the schema registry, or '*'; may be repeated.",
        ),
    ] = None
    transactional_ids: Annotated[
        list[str] | None,
        typer.Option(
            "--transactional-id",
            metavar="ID",
            help="The transactional id of a producer, or '*'; may be repeated.",
        ),
    ] = None
    exchanges: Annotated[
        list[str] | None,
        typer.Option(
            "--exchange",
            metavar="VHOST/NAME",
            help="An exchange, or '*'; may be repeated. Write the virtual host '/' as 'default'.",
        ),
    ] = None
    mqtt_topics: Annotated[
        list[str] | None,
        typer.Option(
            "--mqtt-topic",
            metavar="FILTER",
            help="An MQTT topic filter such as 'sensors/{user}/#', in which {user} is each user's own"
            " name; may be repeated. Write VHOST:FILTER for a virtual host other than '/'. It also"
            " covers NATS subjects, Redis channels and JMS topics: write a.b as a/b.",
        ),
    ] = None
    servicebus_queues: Annotated[
        list[str] | None,
        typer.Option(
            "--servicebus-queue",
            metavar="PATH",
            help="A Service Bus queue, or TOPIC/subscriptions/NAME, with its dead-letter queue; may be"
            " repeated.",
        ),
    ] = None
    servicebus_topics: Annotated[
        list[str] | None,
        typer.Option(
            "--servicebus-topic", metavar="NAME", help="A Service Bus topic; may be repeated."
        ),
    ] = None
    cluster: Annotated[
        bool, typer.Option("--cluster", help="The cluster itself: its nodes, users and ACLs.")
    ] = False

    def to_resources(self, *, needed: bool = True, prefix: bool = False) -> list[Resource]:
        """Return the type and name of each resource that the options select.

        `prefix` says whether the names are meant as prefixes. Raises CommandFailed if a name is invalid,
        or if `needed` is set and the options select no resource.
        """
        resources = [
            *((ResourceType.TOPIC, name) for name in self.topics or ()),
            *((ResourceType.GROUP, name) for name in self.groups or ()),
            *((ResourceType.SUBJECT, name) for name in self.subjects or ()),
            *((ResourceType.TRANSACTIONAL_ID, name) for name in self.transactional_ids or ()),
            *((ResourceType.EXCHANGE, name) for name in self.exchanges or ()),
            *((ResourceType.MQTT_TOPIC, name) for name in self.mqtt_topics or ()),
            *self._servicebus_resources(prefix=prefix),
        ]
        if self.cluster:
            resources.append((ResourceType.CLUSTER, ANY))
        if needed and not resources:
            raise CommandFailed(
                "name a resource: --topic, --group, --subject, --transactional-id, --exchange,"
                " --mqtt-topic, --servicebus-queue, --servicebus-topic or --cluster",
                EXIT_USAGE,
            )
        for resource_type, name in resources:
            if name != ANY and name.endswith(ANY) and resource_type is not ResourceType.MQTT_TOPIC:
                raise CommandFailed(
                    f"{name!r} is not a valid name; to match a prefix, use {name[:-1]!r} with --prefix",
                    EXIT_USAGE,
                )
        return resources

    def _servicebus_resources(self, *, prefix: bool) -> list[Resource]:
        """Convert `--servicebus-queue` and `--servicebus-topic` into ACL resources.

        A Service Bus queue and its dead-letter queue each become a topic resource. A Service Bus topic
        becomes an exchange resource.
        """
        paths = [entity_name(queue) for queue in self.servicebus_queues or ()]
        exchanges = [entity_name(topic) for topic in self.servicebus_topics or ()]
        if any(prefix or not name or ANY in name for name in (*paths, *exchanges)):
            raise CommandFailed(
                "give the whole name of a Service Bus entity; to match many, use --prefix with"
                " --topic mq.default.PREFIX for queues, and --exchange default/PREFIX for topics",
                EXIT_USAGE,
            )
        paths += [dead_letter_queue_name(path) for path in paths if not is_dead_letter_queue(path)]
        return [
            *(
                (ResourceType.TOPIC, stored_name(DEFAULT_VHOST, path))
                for path in dict.fromkeys(paths)
            ),
            *(
                (ResourceType.EXCHANGE, exchange_resource(DEFAULT_VHOST, exchange))
                for exchange in exchanges
            ),
        ]


@dataclass(frozen=True, slots=True, kw_only=True)
class AclOptions(ResourceOptions):
    """The options that describe ACLs: their resources, how names match, and the operations."""

    prefix: Annotated[
        bool, typer.Option("--prefix", help="Match every name that begins with a given name.")
    ] = False
    words: Annotated[
        list[str] | None,
        typer.Option(
            "--operation",
            metavar="NAMES",
            help=f"Operations, separated by commas or repeated: {', '.join(_OPERATIONS_BY_NAME)}.",
        ),
    ] = None
    producer: Annotated[
        bool, typer.Option("--producer", help="Shorthand for --operation write.")
    ] = False
    consumer: Annotated[
        bool, typer.Option("--consumer", help="Shorthand for --operation read.")
    ] = False

    def to_acls(self, principal: str, *, deny: bool) -> list[Acl]:
        """Return one ACL for each valid combination of the selected operations and resources.

        Raises CommandFailed if an operation fits none of the resources, or a resource supports none of
        the operations.
        """
        resources = self.to_resources(prefix=self.prefix)
        operations = [
            _parse_operation(operation_name)
            for option_value in self.words or ()
            for operation_name in option_value.split(",")
        ]
        if self.producer:
            operations.append(Operation.WRITE)
        if self.consumer:
            operations.append(Operation.READ)
        if not operations:
            raise CommandFailed(
                "name an operation: --operation, --producer or --consumer", EXIT_USAGE
            )
        normalized_principal = normalize_principal(principal)
        acls = [
            Acl(
                normalized_principal,
                operation,
                resource_type,
                name,
                self.prefix and name != ANY,
                deny,
            )
            for resource_type, name in resources
            for operation in operations
            if operation in (Operation.ALL, *OPERATIONS_BY_RESOURCE_TYPE[resource_type])
        ]
        used_resource_types = {acl.resource_type for acl in acls}
        used_operations = {acl.operation for acl in acls}
        for kind, _ in resources:
            for operation in operations:
                if kind not in used_resource_types or operation not in used_operations:
                    allowed_names = ", ".join(
                        word
                        for word in _OPERATIONS_BY_NAME
                        if _OPERATIONS_BY_NAME[word] in OPERATIONS_BY_RESOURCE_TYPE[kind]
                    )
                    raise CommandFailed(
                        f"{kind.with_article} has no operation {operation.name.lower()}; "
                        f"its operations are {allowed_names}",
                        EXIT_USAGE,
                    )
        return acls


def _parse_operation(operation_name: str) -> Operation:
    operation = _OPERATIONS_BY_NAME.get(operation_name.strip().lower().replace("_", "-"))
    if operation is None:
        raise CommandFailed(
            f"--operation is {operation_name!r}; use one of {', '.join(_OPERATIONS_BY_NAME)}",
            EXIT_USAGE,
        )
    return operation
