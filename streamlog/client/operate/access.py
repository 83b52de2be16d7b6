"""The methods of `Admin` for users, API keys, roles, ACLs and quotas."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from functools import partial

from streamlog.client.arguments import (
    TimeMs,
    check_text,
    checked_expiry_ms,
    checked_list,
    checked_string_list,
)
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.connections.connection import fetch_all_pages
from streamlog.client.operate.views import dataclass_from_proto
from streamlog.client.security import checked_password
from streamlog.model.access import access_mapping as mapping
from streamlog.model.access import scram
from streamlog.model.access.entries import (
    ANY,
    API_KEY_RANDOM_BYTES,
    AccessDecision,
    AccessEntry,
    Acl,
    ResourceType,
    RoleMember,
    User,
    new_api_key,
)
from streamlog.model.access.topic_filters import acl_warnings
from streamlog.v1 import access_service_pb2 as pb


@dataclass(frozen=True, slots=True)
class AccessChange:
    """The result of a change to access control. It contains no secrets.

    Attributes:
        added: The entries that were added. A replaced entry is both added and removed.
        removed: The entries that were removed.
        unconfirmed_node_ids: The nodes that did not confirm the change in time. It is in force on
            all others.
    """

    added: tuple[AccessEntry, ...]
    removed: tuple[AccessEntry, ...]
    unconfirmed_node_ids: tuple[int, ...]

    @property
    def warnings(self) -> list[str]:
        """Warnings about added ACLs whose resource name may not match what the caller meant.

        An example is the name `orders.>`, which is written like a NATS wildcard.
        """
        acls = [entry for entry in self.added if isinstance(entry, Acl)]
        return list(dict.fromkeys(warning for acl in acls for warning in acl_warnings(acl)))


@dataclass(frozen=True, slots=True)
class NewApiKey:
    """A newly created API key, with its secret token.

    Attributes:
        key_id: The public id of the key.
        token: The secret to pass to `Security`. The cluster keeps only its hash, so it cannot be
            retrieved later.
        change: The change that added the key.
    """

    key_id: str
    token: str = field(repr=False)
    change: AccessChange


@dataclass(frozen=True, slots=True)
class Identity:
    """The identity under which a node has authenticated this client.

    Attributes:
        principal: The principal, such as "User:alice", "Node:3" or "Anonymous".
        mechanism: The mechanism by which the client logged in.
        roles: The roles of the user.
        authentication: The node's `authentication` setting, which is "off", "optional" or
            "required".
    """

    principal: str
    mechanism: str
    roles: tuple[str, ...]
    authentication: str


class AccessControlMethods:
    """The methods of `Admin` for users, API keys, roles, ACLs and quotas."""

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
        """Add and remove up to 1,000 access entries atomically.

        An entry is a `User`, an `ApiKey`, a `RoleMember`, an `Acl` or a `Quota`. The call is not
        retried after an indefinite error, because that could undo a later revocation.

        Args:
            put: The entries that must exist afterwards.
            remove: The entries to remove first. Removing a user also removes its keys, roles, ACLs
                and quota.
            replace_users: If True, the users in `put` already exist and get new credentials.
            validate_only: If True, report what would change but change nothing.
            force: If True, proceed even if the caller would lose the permission to change access.

        Returns:
            The entries that were added and removed.

        Example:
            ```python
            from streamlog.client import Acl, Operation, ResourceType

            await admin.create_user("alice", "a long and secret password")
            may_read = Acl("User:alice", Operation.READ, ResourceType.TOPIC, "orders")
            await admin.alter_access(put=[may_read])
            ```
        """
        response = await self._metadata.call_any_node(
            pb.AlterAccessRequest(
                put=_entries_to_proto("put", put),
                remove=_entries_to_proto("remove", remove),
                replace_users=replace_users,
                validate_only=validate_only,
                force=force,
            ),
            pb.AlterAccessResponse,
            idempotent=validate_only,
        )
        added_entries = _entries_from_proto(response.added)
        removed_entries = _entries_from_proto(response.removed)
        return dataclass_from_proto(
            AccessChange, response, added=added_entries, removed=removed_entries
        )

    async def create_user(
        self,
        name: str,
        password: str | None,
        *,
        roles: Iterable[str] = (),
        validate_only: bool = False,
    ) -> AccessChange:
        """Create a user. The nodes receive only a SCRAM verifier, and never the password.

        Args:
            name: The name of the user.
            password: The password, or None for a user who logs in only by API key or certificate.
            roles: The roles that the user gets.
            validate_only: If True, check the request but change nothing.

        Returns:
            The entries that were added.
        """
        role_memberships = [RoleMember(role, name) for role in checked_string_list("roles", roles)]
        user = await self._build_user(name, password)
        return await self.alter_access(put=[user, *role_memberships], validate_only=validate_only)

    async def set_password(
        self, name: str, password: str | None, *, validate_only: bool = False
    ) -> AccessChange:
        """Replace a user's password, and end the sessions that used the old one.

        Args:
            name: The name of the user.
            password: The new password, or None to remove the password.
            validate_only: If True, check the request but change nothing.

        Returns:
            The entries that were replaced.
        """
        user = await self._build_user(name, password)
        return await self.alter_access(put=[user], replace_users=True, validate_only=validate_only)

    async def _build_user(self, name: str, password: str | None) -> User:
        check_text(name=name)
        if password is None:
            return User(name)
        checked_password("password", password)
        environment = self._metadata.environment
        credentials = []
        for mechanism in scram.MECHANISMS:
            derive_credential = partial(
                scram.derive_credential,
                mechanism,
                password,
                environment.random_bytes(scram.SALT_BYTES),
            )
            credentials.append(await environment.offload(derive_credential))
        return User(name, tuple(credentials))

    async def create_api_key(
        self,
        user: str,
        *,
        expires_at_ms: TimeMs = 0,
        description: str = "",
        shared_access: bool = False,
        validate_only: bool = False,
    ) -> NewApiKey:
        """Create an API key, which is a token with the permissions of a user.

        Args:
            user: The name of the user.
            expires_at_ms: The time at which the key expires, as Unix milliseconds or a datetime
                with a time zone. The default, 0, means never.
            description: A note on what the key is for.
            shared_access: If True, Service Bus clients may use the token as their SharedAccessKey,
                with the key's id as its name. Anyone who can read a node's disk or a backup can
                then log in to Service Bus as this key. It needs cluster version 17.
            validate_only: If True, check the request but change nothing.

        Returns:
            The key with its token. This is the only time that the token is available.
        """
        check_text(user=user, description=description)
        random_bytes = self._metadata.environment.random_bytes(API_KEY_RANDOM_BYTES)
        api_key, api_key_secret = new_api_key(user, random_bytes)
        checked_expires_at_ms = checked_expiry_ms("expires_at_ms", expires_at_ms)
        api_key = replace(
            api_key,
            expires_at_ms=checked_expires_at_ms,
            description=description,
            shared_access=shared_access,
        )
        change = await self.alter_access(put=[api_key], validate_only=validate_only)
        return NewApiKey(api_key.key_id, api_key_secret, change)

    async def describe_access(self) -> list[AccessEntry]:
        """List all access entries.

        Returns:
            All users, API keys, role members, ACLs and quotas, without secrets.
        """
        request = pb.DescribeAccessRequest()
        fetch_page = partial(
            self._metadata.call_any_node, request, pb.DescribeAccessResponse, idempotent=True
        )
        pages = await fetch_all_pages(request, fetch_page)
        return [entry for page in pages for entry in _entries_from_proto(page.entries)]

    async def check_access(
        self, resource_type: ResourceType, name: str = ANY, *, user: str = ""
    ) -> list[AccessDecision]:
        """Explain which operations are allowed on a resource, and by which ACL.

        Args:
            resource_type: The type of the resource.
            name: The name of the resource. The default is "*".
            user: The user to check. By default, all users and roles that an ACL applies to are
                checked.

        Returns:
            A decision for each principal and operation.
        """
        check_text(name=name, user=user)
        if not isinstance(resource_type, ResourceType):
            raise TypeError(f"resource_type is {resource_type!r}; give a ResourceType")
        proto_resource_type = f"RESOURCE_TYPE_{resource_type.name}"
        response = await self._metadata.call_any_node(
            pb.CheckAccessRequest(user=user, resource_type=proto_resource_type, name=name),
            pb.CheckAccessResponse,
            idempotent=True,
        )
        return [mapping.access_decision_from_proto(decision) for decision in response.decisions]

    async def who_am_i(self) -> Identity:
        """Ask a node how it has authenticated this client.

        Returns:
            The client's principal, login mechanism and roles.
        """
        response = await self._metadata.call_any_node(
            pb.WhoAmIRequest(), pb.WhoAmIResponse, idempotent=True
        )
        return dataclass_from_proto(Identity, response)


def _entries_to_proto(argument_name: str, entries: object) -> list[pb.AccessEntry]:
    messages = []
    for entry in checked_list(f"the entries to {argument_name}", entries):
        if not isinstance(entry, AccessEntry):
            raise TypeError(
                f"{argument_name} has {entry!r}; give User, ApiKey, RoleMember, Acl or Quota"
            )
        try:
            messages.append(mapping.access_entry_to_proto(entry))
        except (TypeError, ValueError, KeyError, AttributeError) as error:
            raise ValueError(
                f"{argument_name} has an entry {type(entry).__name__} with a field of a wrong type or range:"
                f" {error}"
            ) from None
    return messages


def _entries_from_proto(messages: Iterable[pb.AccessEntry]) -> tuple[AccessEntry, ...]:
    """Convert access entries, such as users and ACLs, from protobuf messages.

    Kinds of entries that only newer nodes know are skipped.
    """
    return tuple(filter(None, map(mapping.access_entry_from_proto, messages)))
