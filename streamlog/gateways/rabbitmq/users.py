"""Serves the cluster's users, with RabbitMQ's tags.

The tags `administrator` and `monitoring` are ACLs on the cluster. Any other tag is a role that grants
nothing by itself.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import suppress
from http import HTTPStatus
from typing import Final

from streamlog.client import PermissionDenied
from streamlog.client.security import checked_password
from streamlog.gateways.rabbitmq.call import (
    ANONYMOUS_USER,
    NO_CONTENT,
    JsonObject,
    ManagementCall,
    Reply,
    bad_request,
    declared,
    require_one,
)
from streamlog.gateways.rest.errors import HttpRefusal
from streamlog.model.access.checks import check_entry
from streamlog.model.access.entries import (
    ANY,
    ROLE_PREFIX,
    USER_PREFIX,
    AccessEntry,
    Acl,
    Operation,
    ResourceType,
    RoleMember,
    User,
)
from streamlog.model.errors import StreamlogError

TAG_ROLE_PREFIX: Final = "rabbitmq-tag:"
TAGS_MAX: Final = 32
_OPERATIONS_BY_TAG: Final = {"administrator": Operation.ALTER, "monitoring": Operation.DESCRIBE}
_TAGS_BY_OPERATION: Final = {
    Operation.ALL: "administrator",
    **{operation: tag for tag, operation in _OPERATIONS_BY_TAG.items()},
}


class AccessListing:
    """The cluster's users, with their roles and the ACLs that allow them something."""

    def __init__(self, entries: Iterable[AccessEntry]) -> None:
        self.users: list[str] = []
        self.roles = defaultdict[str, list[RoleMember]](list)
        self._grants = defaultdict[str, list[Acl]](list)
        for entry in entries:
            if isinstance(entry, User):
                self.users.append(entry.name)
            elif isinstance(entry, RoleMember):
                self.roles[entry.user].append(entry)
            elif isinstance(entry, Acl) and not entry.deny:
                self._grants[entry.principal].append(entry)
        self.users.sort()

    def grants_of(self, user: str) -> list[Acl]:
        """Return the ACLs that allow a user something, including those of its roles and of all users."""
        roles = (ROLE_PREFIX + member.role for member in self.roles[user])
        principals = USER_PREFIX + user, USER_PREFIX + ANY, *roles
        return [acl for principal in principals for acl in self._grants[principal]]

    def entries_by_tag(self, user: str) -> list[tuple[str, Acl | RoleMember]]:
        """Return each tag of a user, with an entry that stands for it."""
        return [
            *(
                (_TAGS_BY_OPERATION[acl.operation], acl)
                for acl in self.grants_of(user)
                if acl.resource_type is ResourceType.CLUSTER
            ),
            *(
                (member.role.removeprefix(TAG_ROLE_PREFIX), member)
                for member in self.roles[user]
                if member.role.startswith(TAG_ROLE_PREFIX)
            ),
        ]

    def user_json(self, user: str) -> JsonObject:
        """Describe a user. The hash of its password never leaves the cluster."""
        tags = sorted({tag for tag, _ in self.entries_by_tag(user)})
        return {"name": user, "tags": tags, "password_hash": "", "limits": {}}


async def read_access(call: ManagementCall) -> AccessListing:
    """Fetch the cluster's users, and check that it has the user in the path, if there is one."""
    listing = AccessListing(await call.admin.describe_access())
    if "user" in call.path and call.path["user"] not in listing.users:
        error_message = f"The cluster has no user {call.path['user'][:130]!r}."
        raise HttpRefusal(HTTPStatus.NOT_FOUND, error_message)
    return listing


async def list_users(call: ManagementCall) -> list[JsonObject]:
    """Return all users."""
    listing = await read_access(call)
    return list(map(listing.user_json, listing.users))


async def get_user(call: ManagementCall) -> JsonObject:
    """Return one user."""
    return require_one(user for user in await list_users(call) if user["name"] == call.path["user"])


async def who_am_i(call: ManagementCall) -> JsonObject:
    """Return the caller's name and tags. A caller without a login may do anything."""
    principal = (await call.admin.who_am_i()).principal
    if not principal.startswith(USER_PREFIX):
        return {"name": ANONYMOUS_USER, "tags": ["administrator"]}
    name = principal.removeprefix(USER_PREFIX)
    with suppress(PermissionDenied):
        return {"name": name, "tags": (await read_access(call)).user_json(name)["tags"]}
    return {"name": name, "tags": ["management"]}


async def put_user(call: ManagementCall) -> Reply:
    """Create a user, or replace its tags. An existing user keeps its password unless one is given."""
    name, tags, password = call.path["user"], _tags_in_body(call), _password_in_body(call)
    wanted_entries = {tag: _entry_of_tag(name, tag) for tag in tags}
    try:
        for entry in (User(name), *wanted_entries.values()):
            check_entry(entry)
    except StreamlogError as error:
        raise bad_request(error.message) from None
    listing = AccessListing(await call.admin.describe_access())
    present_entries = listing.entries_by_tag(name)
    removed_entries = [entry for tag, entry in present_entries if tag not in tags]
    for entry in removed_entries:
        if isinstance(entry, Acl) and entry.principal != USER_PREFIX + name:
            raise bad_request(
                f"The user would keep a tag, because of the ACL '{entry}'. Give that tag too, or"
                " remove the ACL with 'streamlog acl delete'."
            )
    if is_new := name not in listing.users:
        await call.admin.create_user(name, password)
    present_tags = {tag for tag, _ in present_entries}
    added_entries = [entry for tag, entry in wanted_entries.items() if tag not in present_tags]
    if added_entries or removed_entries:
        await call.admin.alter_access(put=added_entries, remove=removed_entries)
    if password and not is_new:  # This comes last, because it ends the user's own login.
        await call.admin.set_password(name, password)
    return declared(is_new)


def _entry_of_tag(user: str, tag: str) -> Acl | RoleMember:
    if operation := _OPERATIONS_BY_TAG.get(tag):
        return Acl(USER_PREFIX + user, operation, ResourceType.CLUSTER)
    return RoleMember(TAG_ROLE_PREFIX + tag, user)


def _tags_in_body(call: ManagementCall) -> Sequence[str]:
    tags = call.fields.get("tags")
    if isinstance(tags, str):
        tags = tags.split(",")
    if not (
        isinstance(tags, list) and len(tags) <= TAGS_MAX and all(isinstance(t, str) for t in tags)
    ):
        raise bad_request(
            f"'tags' must be a list of at most {TAGS_MAX} names, or text with commas."
        )
    return [tag.strip() for tag in tags if tag.strip()]


def _password_in_body(call: ManagementCall) -> str | None:
    if password := call.field("password", str, ""):
        try:
            return checked_password("The password", password)
        except ValueError as error:
            raise bad_request(f"{error}.") from None
    if call.fields.get("password_hash"):
        raise bad_request("RabbitMQ's password hashes cannot be used. Give 'password' instead.")
    return None


async def delete_user(call: ManagementCall) -> Reply:
    """Delete a user with its keys, roles and ACLs."""
    await read_access(call)
    await call.admin.alter_access(remove=[User(call.path["user"])])
    return NO_CONTENT


async def delete_users(call: ManagementCall) -> Reply:
    """Delete all the users that the body names, or none. Unknown names are ignored."""
    names = call.fields.get("users")
    if not (isinstance(names, list) and all(isinstance(name, str) for name in names)):
        raise bad_request("'users' must be a list of names.")
    if existing_names := sorted({*names} & {*(await read_access(call)).users}):
        await call.admin.alter_access(remove=list(map(User, existing_names)))
    return NO_CONTENT
