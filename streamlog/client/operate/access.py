"""Administration of who may do what: users, API keys, roles, ACLs and quotas."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final

from streamlog.client.arguments import TimeMs, check_text, expiry_ms, several, texts
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.operate.views import view
from streamlog.client.security import checked_password
from streamlog.model.access import access_mapping as mapping
from streamlog.model.access import scram
from streamlog.model.access.entries import (
    ANY,
    API_KEY_RANDOM_BYTES,
    AccessDecision,
    AccessEntry,
    ResourceType,
    RoleMember,
    User,
    new_api_key,
)
from streamlog.v1 import access_service_pb2 as pb

ACCESS_SERVICE: Final = "/streamlog.v1.AccessService/"


@dataclass(frozen=True, slots=True)
class AccessChange:
    """What changed, without secrets; an entry that was replaced is both added and removed."""

    added: tuple[AccessEntry, ...]
    removed: tuple[AccessEntry, ...]
    unconfirmed_node_ids: tuple[int, ...]
    """It is in force on all nodes but these, which did not confirm it in time."""


@dataclass(frozen=True, slots=True)
class NewApiKey:
    """An API key that was just made."""

    key_id: str
    token: str = field(repr=False)
    """For `Security`. The cluster keeps only its hash."""
    change: AccessChange


@dataclass(frozen=True, slots=True)
class Identity:
    """Whom a node takes the client for."""

    principal: str
    """ "User:alice", "Node:3" or "Anonymous"."""
    mechanism: str
    roles: tuple[str, ...]
    authentication: str
    """That node's setting: "off", "optional" or "required"."""


class AccessOperations:
    """The part of `Admin` that is about access."""

    _metadata: ClusterMetadata

    async def alter_access(
        self,
        *,
        put: Iterable[AccessEntry] = (),
        remove: Iterable[AccessEntry] = (),
        replace_users: bool = False,
        validate_only: bool = False,
        force: bool = False,
    ) -> AccessChange:
        """Change up to 1,000 entries, all or none: `User`, `ApiKey`, `RoleMember`, `Acl`, `Quota`.

        An indefinite error is raised rather than tried again: that could undo a later revocation.

        Args:
            put: To be there afterwards.
            remove: To be removed first; with a user go its keys, roles, ACLs and quota.
            replace_users: The users of `put` exist, and get other credentials.
            validate_only: Tell what would change, and change nothing.
            force: Although the caller could not change access afterwards.
        """
        answer = await self._metadata.call_any(
            f"{ACCESS_SERVICE}AlterAccess",
            pb.AlterAccessRequest(
                put=_messages("put", put),
                remove=_messages("remove", remove),
                replace_users=replace_users,
                validate_only=validate_only,
                force=force,
            ),
            pb.AlterAccessResponse,
            idempotent=validate_only,
        )
        added, removed = _entries(answer.added), _entries(answer.removed)
        return view(AccessChange, answer, added=added, removed=removed)

    async def create_user(
        self,
        name: str,
        password: str | None,
        *,
        roles: Iterable[str] = (),
        validate_only: bool = False,
    ) -> AccessChange:
        """Create the user `name`, with `roles`. No node gets the `password`, only what verifies it;
        None: the user logs in by API key or certificate only."""
        members = [RoleMember(role, name) for role in texts("roles", roles)]
        user = await self._user(name, password)
        return await self.alter_access(put=[user, *members], validate_only=validate_only)

    async def set_password(
        self, name: str, password: str | None, *, validate_only: bool = False
    ) -> AccessChange:
        """Give the user `name` another `password`, or none; sessions of the old one end."""
        user = await self._user(name, password)
        return await self.alter_access(put=[user], replace_users=True, validate_only=validate_only)

    async def _user(self, name: str, password: str | None) -> User:
        check_text(name=name)
        if password is None:
            return User(name)
        checked_password("password", password)
        world, credentials = self._metadata.environment, []
        for mechanism in scram.MECHANISMS:
            derive = partial(
                scram.derive, mechanism, password, world.random_bytes(scram.SALT_BYTES)
            )
            credentials.append(await world.offload(derive))
        return User(name, tuple(credentials))

    async def create_api_key(
        self,
        user: str,
        *,
        expires_at_ms: TimeMs = 0,
        description: str = "",
        validate_only: bool = False,
    ) -> NewApiKey:
        """Make a token that has the rights of a `user` until `expires_at_ms` (Unix milliseconds, or a
        datetime with a time zone; 0: for ever). The `description` says what it is for."""
        check_text(user=user, description=description)
        random = self._metadata.environment.random_bytes(API_KEY_RANDOM_BYTES)
        key, token = new_api_key(user, random)
        until_ms = expiry_ms("expires_at_ms", expires_at_ms)
        key = replace(key, expires_at_ms=until_ms, description=description)
        change = await self.alter_access(put=[key], validate_only=validate_only)
        return NewApiKey(key.key_id, token, change)

    async def describe_access(self) -> list[AccessEntry]:
        """All users, API keys, members of roles, ACLs and quotas, without secrets."""
        entries: list[AccessEntry] = []
        token = ""
        while True:
            answer = await self._metadata.call_any(
                f"{ACCESS_SERVICE}DescribeAccess",
                pb.DescribeAccessRequest(page_token=token),
                pb.DescribeAccessResponse,
                idempotent=True,
            )
            entries += _entries(answer.entries)
            token = answer.next_page_token
            if not token:
                return entries

    async def check_access(
        self, resource_type: ResourceType, name: str = ANY, *, user: str = ""
    ) -> list[AccessDecision]:
        """What a `user` may do with the resource of this `resource_type` and `name`, and because of
        which ACL; without a user, all users and roles for which an ACL decides."""
        check_text(name=name, user=user)
        if not isinstance(resource_type, ResourceType):
            raise TypeError(f"resource_type is {resource_type!r}; give a ResourceType")
        kind = f"RESOURCE_TYPE_{resource_type.name}"
        answer = await self._metadata.call_any(
            f"{ACCESS_SERVICE}CheckAccess",
            pb.CheckAccessRequest(user=user, resource_type=kind, name=name),
            pb.CheckAccessResponse,
            idempotent=True,
        )
        return [mapping.access_decision_from_proto(each) for each in answer.decisions]

    async def who_am_i(self) -> Identity:
        """Whom a node takes this client for."""
        answer = await self._metadata.call_any(
            f"{ACCESS_SERVICE}WhoAmI", pb.WhoAmIRequest(), pb.WhoAmIResponse, idempotent=True
        )
        return view(Identity, answer)


def _messages(name: str, entries: object) -> list[pb.AccessEntry]:
    messages = []
    for entry in several(f"the entries to {name}", entries):
        if not isinstance(entry, AccessEntry):
            raise TypeError(f"{name} has {entry!r}; give User, ApiKey, RoleMember, Acl or Quota")
        try:
            messages.append(mapping.access_entry_to_proto(entry))
        except (TypeError, ValueError, KeyError, AttributeError) as error:
            raise ValueError(
                f"{name} has an entry {type(entry).__name__} with a field of a wrong type or range:"
                f" {error}"
            ) from None
    return messages


def _entries(messages: Iterable[pb.AccessEntry]) -> tuple[AccessEntry, ...]:
    """Without kinds that only newer nodes know."""
    return tuple(filter(None, map(mapping.access_entry_from_proto, messages)))
