"""The `streamlog acl` commands."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Annotated

import typer

from streamlog.cli.access.acl_options import AclOptions, Principal, Resource, ResourceOptions
from streamlog.cli.access.changes import Force, altering, change
from streamlog.cli.access.rows import only, row_of
from streamlog.cli.command import Command, Group
from streamlog.cli.options import DryRun
from streamlog.cli.output import Output, OutputOption, note, show
from streamlog.cli.target import Target
from streamlog.model.access.entries import ANY, Acl, ResourceType, principal_of
from streamlog.model.access.topic_filters import OWN_LEVEL, doubts_about, levels_of, overlaps
from streamlog.model.internal_topics import is_internal
from streamlog.model.messaging.entities import entity_name
from streamlog.model.messaging.names import DEFAULT_VHOST, TOPIC_EXCHANGE
from streamlog.model.text import nearest

if TYPE_CHECKING:
    from streamlog.client import AccessChange, Admin


def _adding(help_text: str, *, deny: bool) -> Callable[..., None]:
    """Return the handler of `acl allow` or `acl deny`, which differ only in their help and in `deny`."""

    def add(
        target: Target,
        principal: Principal,
        options: AclOptions,
        force: Force = False,
        dry_run: DryRun = False,
        output: OutputOption = Output.TABLE,
    ) -> None:
        acls = options.acls(principal, deny=deny)

        async def alter(admin: Admin, validate_only: bool) -> AccessChange:
            made = await admin.alter_access(put=acls, force=force, validate_only=validate_only)
            if options.topics and not options.prefix:
                await _note_missing_topics(admin, options.topics)
            if options.servicebus_queues:
                await _note_missing_queues(admin, options.servicebus_queues)
            return made

        change(target, alter, output, dry_run=dry_run)
        for doubt in dict.fromkeys(each for acl in acls for each in doubts_about(acl)):
            note(doubt)

    add.__doc__ = help_text
    return add


async def _note_missing_topics(admin: Admin, names: list[str]) -> None:
    """Print a note for each topic that does not exist, because its name may be a typo.

    This is not an error, because an ACL may be added before its topic exists.
    """
    from streamlog.client import ClientError

    try:
        known = [topic.name for topic in await admin.list_topics()]
    except ClientError:
        return  # The ACLs are stored, so the command must not fail.
    for name in dict.fromkeys(names):
        if name != ANY and name not in known and not is_internal(name):
            guess = f" (did you mean {near[0]!r}?)" if (near := nearest(name, known)) else ""
            note(f"you can see no topic {name!r}{guess}; the ACL also applies to a future topic")


async def _note_missing_queues(admin: Admin, paths: list[str]) -> None:
    """Print a note for each Service Bus queue that does not exist, because its name may be a typo."""
    from streamlog.client import ClientError

    with suppress(ClientError):  # The ACLs are stored, so the command must not fail.
        for name in map(entity_name, paths):
            if not await admin.list_messaging_queues(vhost=DEFAULT_VHOST, name=name):
                note(
                    f"you can see no queue {name!r} yet; a subscription is TOPIC/subscriptions/NAME"
                )


def delete(
    target: Target,
    principal: Principal,
    options: AclOptions,
    deny: Annotated[
        bool, typer.Option("--deny", help="Delete deny ACLs instead of allow ACLs.")
    ] = False,
    force: Force = False,
    dry_run: DryRun = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Delete ACLs.

    Give the same options that added them. If one of them does not exist, none is deleted. Another
    ACL may still allow the same operation, which 'streamlog access check' shows.
    """
    acls = options.acls(principal, deny=deny)
    change(target, altering(remove=acls, force=force), output, dry_run=dry_run)


async def list_acls(
    admin: Admin,
    principal: Annotated[
        str | None,
        typer.Argument(metavar="[PRINCIPAL]", help="List only the ACLs of this principal."),
    ] = None,
    *,
    options: ResourceOptions,
    output: OutputOption = Output.TABLE,
) -> None:
    """List all ACLs, or those that apply to given resources."""
    resources = options.resources(needed=False)
    rows = [
        row_of(acl)
        for acl in only(Acl, await admin.describe_access())
        if principal is None or acl.principal == principal_of(principal)
        if not resources or any(_applies(acl, resource) for resource in resources)
    ]
    show(rows, output, none="no such ACLs; 'streamlog acl allow' adds one")


def _applies(acl: Acl, resource: Resource) -> bool:
    """Return whether an ACL covers a resource. An MQTT filter is also covered by ACLs of its exchange."""
    kind, name = resource
    if kind is ResourceType.MQTT_TOPIC and name != ANY:
        asked = levels_of(name.replace(OWN_LEVEL, "+"))
        if acl.resource_type is kind:
            ours = levels_of(acl.name.replace(OWN_LEVEL, "+"), prefixed=acl.prefixed)
            return overlaps(ours, asked)
        kind, name = ResourceType.EXCHANGE, f"{asked[0]}/{TOPIC_EXCHANGE}"
    fits = name.startswith(acl.name) if acl.prefixed else acl.name in (name, ANY)
    return acl.resource_type is kind and (fits or name == ANY)


COMMANDS = Group(
    "acl",
    "Manage access control lists (ACLs).",
    Command(
        "allow",
        _adding(
            "Allow operations on topics, groups and other resources.\n\nRead, write, delete "
            "and alter include describe. An operation that no ACL allows is denied.",
            deny=False,
        ),
        "streamlog acl allow shop --producer --topic orders",
        "streamlog acl allow Role:analysts --consumer --topic sales. --group reports. --prefix",
        "streamlog acl allow alice --operation create,delete --topic test- --prefix",
        "streamlog acl allow Role:devices --producer --mqtt-topic 'sensors/{user}/#'",
        "streamlog acl allow billing --consumer --servicebus-queue events/subscriptions/billing",
    ),
    Command(
        "deny",
        _adding("Deny operations, even if other ACLs allow them.", deny=True),
        "streamlog acl deny Role:analysts --operation all --topic sales.cards",
    ),
    Command("list", list_acls, "streamlog acl list alice", "streamlog acl list --topic orders"),
    Command("delete", delete, "streamlog acl delete shop --producer --topic orders"),
)
