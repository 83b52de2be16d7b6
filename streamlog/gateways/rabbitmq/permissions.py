"""Presents a user's ACLs in a virtual host as RabbitMQ's three regular expressions, and the reverse."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable, Sequence
from typing import Final

from streamlog.gateways.rabbitmq.call import (
    DEFAULT_EXCHANGE_IN_PATHS,
    NO_CONTENT,
    JsonObject,
    ManagementCall,
    Reply,
    bad_request,
    declared,
    not_found,
    require_one,
)
from streamlog.gateways.rabbitmq.topology import visible_vhosts
from streamlog.gateways.rabbitmq.users import AccessListing, list_users, read_access
from streamlog.model.access.entries import ANY, USER_PREFIX, Acl, Operation, ResourceType
from streamlog.model.messaging.names import exchange_resource, stored_name
from streamlog.tools.rabbitmq_import.permissions import (
    MATCH_ALL,
    OPERATIONS_BY_PERMISSION,
    PARTIAL_PERMISSION_REMARK,
    NameOrPrefix,
    granting_acls,
    translate_pattern,
)
from streamlog.tools.rabbitmq_import.plan import RabbitImportPlan

_NO_NAME: Final = "^$"


class _VirtualHostAcls:
    """Tells which ACLs concern the exchanges and queues of one virtual host."""

    def __init__(self, vhost: str) -> None:
        self.vhost = vhost
        self._prefixes = {
            ResourceType.EXCHANGE: exchange_resource(vhost, ""),
            ResourceType.TOPIC: stored_name(vhost, ""),
        }

    def is_inside(self, acl: Acl) -> bool:
        """Return whether an ACL concerns only this virtual host."""
        prefix = self._prefixes.get(acl.resource_type)
        return prefix is not None and acl.name.startswith(prefix)

    def names_of(self, acl: Acl) -> NameOrPrefix | None:
        """Return the names in this virtual host that an ACL matches, if any."""
        if (prefix := self._prefixes.get(acl.resource_type)) is None:
            return None
        if acl.name.startswith(prefix):
            return NameOrPrefix(acl.name.removeprefix(prefix), acl.prefixed)
        covers_all = prefix.startswith(acl.name) if acl.prefixed else acl.name == ANY
        return MATCH_ALL if covers_all else None

    def permission_json(self, user: str, grants: Sequence[Acl]) -> JsonObject | None:
        """Describe what a user's ACLs allow here, or return None if none of them applies."""
        if not (matches := {acl: names for acl in grants if (names := self.names_of(acl))}):
            return None
        may_use_all_exchanges = any(
            acl.resource_type is ResourceType.CLUSTER and acl.operation is not Operation.DESCRIBE
            for acl in grants
        )
        permission = {"user": user, "vhost": self.vhost}
        for field, (operation, *_) in OPERATIONS_BY_PERMISSION.items():
            names_by_type = {resource_type: set[NameOrPrefix]() for resource_type in self._prefixes}
            for acl, names in matches.items():
                if acl.operation in (operation, Operation.ALL):
                    names_by_type[acl.resource_type].add(names)
            exchanges, queues = names_by_type.values()
            if field == "write" and MATCH_ALL in queues and not may_use_all_exchanges:
                queues = {NameOrPrefix(DEFAULT_EXCHANGE_IN_PATHS, False)}
            # A name with unusual characters has a hash in its queue's ACL, but not in its exchange's.
            queues -= {NameOrPrefix(self._stored_form(name), False) for name, _ in exchanges}
            permission[field] = _as_pattern(sorted(exchanges | queues))
        return permission

    def _stored_form(self, name: str) -> str:
        return stored_name(self.vhost, name).removeprefix(self._prefixes[ResourceType.TOPIC])


def _as_pattern(names: Sequence[NameOrPrefix]) -> str:
    if MATCH_ALL in names:
        return ".*"
    alternatives = (
        "^" + re.sub(r"[][\\^$.|?*+(){}]", r"\\\g<0>", name) + (".*" if is_prefix else "$")
        for name, is_prefix in names
    )
    return "|".join(alternatives) or _NO_NAME


async def permissions_json(
    listing: AccessListing, users: Iterable[str], vhosts: Iterable[str]
) -> list[JsonObject]:
    """Describe the permissions of these users in these virtual hosts."""
    views = list(map(_VirtualHostAcls, vhosts))
    permissions = []
    for user in users:
        grants = listing.grants_of(user)
        permissions += [each for view in views if (each := view.permission_json(user, grants))]
        await asyncio.sleep(0)
    return permissions


async def _vhosts_in_path(call: ManagementCall) -> list[str]:
    vhosts = await visible_vhosts(call.admin)
    if "vhost" not in call.path:
        return vhosts
    return [require_one(vhost for vhost in vhosts if vhost == call.vhost)]


async def list_permissions(call: ManagementCall) -> list[JsonObject]:
    """Return all permissions, or those of the user or the virtual host in the path."""
    listing = await read_access(call)
    users = [call.path["user"]] if "user" in call.path else listing.users
    return await permissions_json(listing, users, await _vhosts_in_path(call))


async def list_users_without_permissions(call: ManagementCall) -> list[JsonObject]:
    """Return the users who have a permission in no virtual host."""
    permitted_users = {permission["user"] for permission in await list_permissions(call)}
    return [user for user in await list_users(call) if user["name"] not in permitted_users]


async def get_permission(call: ManagementCall) -> JsonObject:
    """Return the permission of one user in one virtual host."""
    return require_one(await list_permissions(call))


async def put_permission(call: ManagementCall) -> Reply:
    """Replace a user's ACLs in a virtual host. Patterns that ACLs cannot express are refused."""
    patterns = {field: call.field(field, str) for field in OPERATIONS_BY_PERMISSION}
    plan = RabbitImportPlan()
    acls = set(granting_acls({"user": call.path["user"], "vhost": call.vhost, **patterns}, plan))
    for label in plan.remarks.get(PARTIAL_PERMISSION_REMARK, ()):
        raise bad_request(
            "ACLs match only whole names and prefixes, as in '^orders$|^billing\\..*'. This pattern"
            f" needs more: {label[:300]}."
        )
    grants_everything = all(
        translate_pattern(pattern)[0] == [MATCH_ALL] for pattern in patterns.values()
    )
    return declared(not await _replace_acls(call, acls, may_keep_others=grants_everything))


async def delete_permission(call: ManagementCall) -> Reply:
    """Remove a user's ACLs in a virtual host."""
    if not await _replace_acls(call, set(), may_keep_others=False):
        raise not_found()
    return NO_CONTENT


async def _replace_acls(call: ManagementCall, acls: set[Acl], *, may_keep_others: bool) -> bool:
    """Replace the user's own ACLs in the virtual host, and return whether it had any."""
    user = call.path["user"]
    listing = await read_access(call)
    view = _VirtualHostAcls(*await _vhosts_in_path(call))
    own_acls = set()
    for acl in filter(view.names_of, listing.grants_of(user)):
        if acl.principal == USER_PREFIX + user and view.is_inside(acl):
            own_acls.add(acl)
        elif not may_keep_others:
            raise bad_request(
                f"The user would keep other permissions, because of the ACL '{acl}'. Remove it with"
                " 'streamlog acl delete' first."
            )
    if acls != own_acls:
        await call.admin.alter_access(
            put=sorted(acls - own_acls, key=str), remove=sorted(own_acls - acls, key=str)
        )
    return bool(own_acls)
