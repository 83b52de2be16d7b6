"""The `streamlog acl` commands."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Annotated

import typer

from streamlog.cli.access.acl_options import (
    AclOptions,
    PrincipalArgument,
    Resource,
    ResourceOptions,
)
from streamlog.cli.access.changes import ForceFlag, apply_access_change, make_access_alteration
from streamlog.cli.access.rows import access_entry_row, entries_of_type
from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.options import DryRunFlag
from streamlog.cli.output import OutputFormat, OutputOption, print_note, print_rows
from streamlog.cli.target import TargetCluster
from streamlog.model.access.entries import ANY, Acl, ResourceType, normalize_principal
from streamlog.model.access.topic_filters import (
    USER_PLACEHOLDER,
    acl_warnings,
    filters_overlap,
    split_vhost_and_levels,
)
from streamlog.model.internal_topics import is_internal
from streamlog.model.messaging.entities import entity_name
from streamlog.model.messaging.names import DEFAULT_VHOST, TOPIC_EXCHANGE
from streamlog.model.text import similar_names

if TYPE_CHECKING:
    from streamlog.client import AccessChange, Admin


def _make_add_command(help_text: str, *, deny: bool) -> Callable[..., None]:
    """Return the handler of `acl allow` or `acl deny`, which differ only in their help and in `deny`."""

    def add(
        target: TargetCluster,
        principal: PrincipalArgument,
        options: AclOptions,
        force: ForceFlag = False,
        dry_run: DryRunFlag = False,
        output: OutputOption = OutputFormat.TABLE,
    ) -> None:
        acls = options.to_acls(principal, deny=deny)

        async def alter(admin: Admin, validate_only: bool) -> AccessChange:
            access_change = await admin.alter_access(
                put=acls, force=force, validate_only=validate_only
            )
            if options.topics and not options.prefix:
                await _note_missing_topics(admin, options.topics)
            if options.servicebus_queues:
                await _note_missing_queues(admin, options.servicebus_queues)
            return access_change

        apply_access_change(target, alter, output, dry_run=dry_run)
        for acl_warning in dict.fromkeys(warning for acl in acls for warning in acl_warnings(acl)):
            print_note(acl_warning)

    add.__doc__ = help_text
    return add


async def _note_missing_topics(admin: Admin, topic_names: list[str]) -> None:
    """Print a note for each topic that does not exist, because its name may be a typo.

    This is not an error, because an ACL may be added before its topic exists.
    """
    from streamlog.client import ClientError

    try:
        existing_names = [topic.name for topic in await admin.list_topics()]
    except ClientError:
        return  # The ACLs are stored, so the command must not fail.
    for name in dict.fromkeys(topic_names):
        if name != ANY and name not in existing_names and not is_internal(name):
            suggestion = (
                f" (did you mean {close_matches[0]!r}?)"
                if (close_matches := similar_names(name, existing_names))
                else ""
            )
            print_note(
                f"you can see no topic {name!r}{suggestion}; the ACL also applies to a future topic"
            )


async def _note_missing_queues(admin: Admin, paths: list[str]) -> None:
    """Print a note for each Service Bus queue that does not exist, because its name may be a typo."""
    from streamlog.client import ClientError

    with suppress(ClientError):  # The ACLs are stored, so the command must not fail.
        for name in map(entity_name, paths):
            if not await admin.list_messaging_queues(vhost=DEFAULT_VHOST, name=name):
                print_note(
                    f"you can see no queue {name!r} yet; a subscription is TOPIC/subscriptions/NAME"
                )


def delete_acls(
    target: TargetCluster,
    principal: PrincipalArgument,
    options: AclOptions,
    deny: Annotated[
        bool, typer.Option("--deny", help="Delete deny ACLs instead of allow ACLs.")
    ] = False,
    force: ForceFlag = False,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Delete ACLs.

    Give the same options that added them. If one of them does not exist, none is deleted. Another
    ACL may still allow the same operation, which 'streamlog access check' shows.
    """
    acls = options.to_acls(principal, deny=deny)
    apply_access_change(
        target, make_access_alteration(remove=acls, force=force), output, dry_run=dry_run
    )


async def list_acls(
    admin: Admin,
    principal: Annotated[
        str | None,
        typer.Argument(metavar="[PRINCIPAL]", help="List only the ACLs of this principal."),
    ] = None,
    *,
    options: ResourceOptions,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List all ACLs, or those that apply to given resources."""
    resources = options.to_resources(needed=False)
    rows = [
        access_entry_row(acl)
        for acl in entries_of_type(Acl, await admin.describe_access())
        if principal is None or acl.principal == normalize_principal(principal)
        if not resources or any(_applies_to_resource(acl, resource) for resource in resources)
    ]
    print_rows(rows, output, none="no such ACLs; 'streamlog acl allow' adds one")


def _applies_to_resource(acl: Acl, resource: Resource) -> bool:
    """Return whether an ACL covers a resource. An MQTT filter is also covered by ACLs of its exchange."""
    resource_type, name = resource
    if resource_type is ResourceType.MQTT_TOPIC and name != ANY:
        resource_filter_levels = split_vhost_and_levels(name.replace(USER_PLACEHOLDER, "+"))
        if acl.resource_type is resource_type:
            acl_levels = split_vhost_and_levels(
                acl.name.replace(USER_PLACEHOLDER, "+"), prefixed=acl.prefixed
            )
            return filters_overlap(acl_levels, resource_filter_levels)
        resource_type = ResourceType.EXCHANGE
        name = f"{resource_filter_levels[0]}/{TOPIC_EXCHANGE}"
    is_name_match = name.startswith(acl.name) if acl.prefixed else acl.name in (name, ANY)
    return acl.resource_type is resource_type and (is_name_match or name == ANY)


COMMANDS = CommandGroup(
    "acl",
    "Manage access control lists (ACLs).",
    CliCommand(
        "allow",
        _make_add_command(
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
    CliCommand(
        "deny",
        _make_add_command("Deny operations, even if other ACLs allow them.", deny=True),
        "streamlog acl deny Role:analysts --operation all --topic sales.cards",
    ),
    CliCommand("list", list_acls, "streamlog acl list alice", "streamlog acl list --topic orders"),
    CliCommand("delete", delete_acls, "streamlog acl delete shop --producer --topic orders"),
)
