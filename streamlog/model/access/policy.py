"""Decides what a cluster's ACLs allow. The model is Kafka's, with roles added.

An ACL that denies overrides any that allows, and an operation that no ACL allows is denied.
Allowing READ, WRITE, DELETE or ALTER also allows DESCRIBE, but denying one of them denies nothing
else.

A user who may ALTER the cluster could grant itself any permission. Such a user may therefore do
anything with a subject or a transactional id that no ACL denies. So the administrators of clusters
that are older than those resource types need no new ACL.

An MQTT topic has its own ACLs, and also the ACLs of the exchange `amq.topic`, which carries it.

A decision takes one lookup per principal of the user and per distinct prefix length, regardless of
the number of ACLs.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, assert_never

from streamlog.model.access.entries import (
    ANY,
    ORIGINAL_RESOURCE_TYPES,
    ROLE_PREFIX,
    USER_PREFIX,
    AccessDecision,
    AccessEntry,
    Acl,
    ApiKey,
    Operation,
    Quota,
    ResourceType,
    RoleMember,
    User,
)
from streamlog.model.access.topic_filters import (
    USER_PLACEHOLDER,
    MqttAclIndex,
    split_vhost_and_levels,
)
from streamlog.model.internal_topics import (
    ERASURES_TOPIC,
    MAILBOXES_TOPIC,
    MESSAGING_TOPIC,
    SCHEDULES_TOPIC,
    SCHEMAS_TOPIC,
    SESSIONS_TOPIC,
)
from streamlog.model.messaging.names import TOPIC_EXCHANGE

_OPERATIONS_THAT_IMPLY_DESCRIBE: Final = (
    Operation.READ,
    Operation.WRITE,
    Operation.DELETE,
    Operation.ALTER,
)
_READ_TOPIC: Final = (Operation.READ, ResourceType.TOPIC)


class _AclIndex:
    """The ACLs of one principal for one type of resource, indexed by name and by prefix."""

    def __init__(self) -> None:
        self._by_name: dict[str, list[Acl]] = {}
        self._by_prefix: dict[str, list[Acl]] = {}
        self._prefix_lengths: dict[int, None] = {}
        self._denials: list[Acl] = []

    def add(self, acl: Acl) -> None:
        if acl.prefixed or acl.name == ANY:
            prefix = acl.name if acl.prefixed else ""
            self._by_prefix.setdefault(prefix, []).append(acl)
            self._prefix_lengths[len(prefix)] = None
        else:
            self._by_name.setdefault(acl.name, []).append(acl)
        if acl.deny:
            self._denials.append(acl)

    def matching(self, name: str, is_prefix: bool) -> Iterator[Acl]:
        """Yield the ACLs that apply to the resource `name`.

        With `is_prefix`, `name` stands for all resources that begin with it. Yield the ACLs that cover all
        of those, and the denials that cover any.
        """
        if is_prefix:
            yield from (acl for acl in self._denials if acl.name.startswith(name))
        else:
            yield from self._by_name.get(name, ())
        for length in self._prefix_lengths:
            yield from self._by_prefix.get(name[:length], ())


class AccessPolicy:
    """An immutable index of a cluster's access entries, which answers permission checks."""

    def __init__(self, entries: Iterable[AccessEntry] = ()) -> None:
        self.identity_for_caches = object()
        """A unique object that caches of permission checks keep, to notice when the policy is replaced.

        They keep it instead of the policy itself, so that idle connections do not keep old policies alive.
        """
        self.users: dict[str, User] = {}
        self.api_keys: dict[str, ApiKey] = {}
        self._roles_by_user: dict[str, list[str]] = {}
        self._quotas: dict[str, Quota] = {}
        self._acls: dict[tuple[str, ResourceType], _AclIndex] = {}
        self._mqtt_acls: dict[str, MqttAclIndex] = {}
        self.has_mqtt_deny_acls = False
        for entry in entries:
            match entry:
                case Acl(resource_type=ResourceType.MQTT_TOPIC):
                    self._mqtt_acls.setdefault(entry.principal, MqttAclIndex()).add(entry)
                    self.has_mqtt_deny_acls |= entry.deny
                case Acl():
                    if (key := (entry.principal, entry.resource_type)) not in self._acls:
                        self._acls[key] = _AclIndex()
                    self._acls[key].add(entry)
                case User():
                    self.users[entry.name] = entry
                case ApiKey():
                    self.api_keys[entry.key_id] = entry
                case RoleMember():
                    self._roles_by_user.setdefault(entry.user, []).append(entry.role)
                case Quota():
                    self._quotas[entry.user] = entry
                case _:
                    assert_never(entry)

    def quota_of(self, user: str) -> Quota | None:
        """Return the user's own quota, or else the default quota for all users."""
        return self._quotas.get(user) or self._quotas.get(ANY)

    def roles_of(self, user: str, provider_roles: Iterable[str] = ()) -> list[str]:
        """Return the user's roles in sorted order, including the roles from the OpenID provider."""
        return sorted({*self._roles_by_user.get(user, ()), *provider_roles})

    def principals_of(self, user: str, provider_roles: Iterable[str] = ()) -> list[str]:
        """Return the ACL principals that match a user: the user itself, its roles, and "User:*"."""
        roles = self.roles_of(user, provider_roles)
        return [USER_PREFIX + user, *(ROLE_PREFIX + role for role in roles), USER_PREFIX + ANY]

    def all_principal_sets(self) -> Iterator[list[str]]:
        """Yield a list of matching principals for each user or role named in an ACL or a role membership.

        A user's list is that of `principals_of`. A role's list has only the role.
        """
        named_principals = {principal for principal, _ in self._acls} | {
            USER_PREFIX + user for user in self._roles_by_user
        }
        for principal in sorted({*named_principals, *self._mqtt_acls}):
            yield (
                [principal]
                if principal.startswith(ROLE_PREFIX)
                else self.principals_of(principal.removeprefix(USER_PREFIX))
            )

    def decide(
        self,
        principals: Sequence[str],
        operation: Operation,
        resource_type: ResourceType,
        name: str = ANY,
        *,
        prefixed: bool = False,
    ) -> AccessDecision:
        """Decide whether the principals may perform the operation on a resource.

        With `prefixed`, decide for every resource, present or future, whose name begins with
        `name`.
        """
        if resource_type is ResourceType.MQTT_TOPIC:
            return self._decide_mqtt_topic(principals, operation, name, prefixed)
        allowing_acl = None
        # These hold data of all topics, subjects or exchanges, whose ACLs a wildcard would bypass.
        is_exact_name_required = (
            name
            in (
                ERASURES_TOPIC,
                MAILBOXES_TOPIC,
                MESSAGING_TOPIC,
                SCHEDULES_TOPIC,
                SCHEMAS_TOPIC,
                SESSIONS_TOPIC,
            )
            and (operation, resource_type) == _READ_TOPIC
        )
        for principal in principals:
            acls = self._acls.get((principal, resource_type))
            for acl in acls.matching(name, prefixed) if acls else ():
                is_operation_named = acl.operation in (operation, Operation.ALL)
                is_operation_implied = (
                    operation is Operation.DESCRIBE
                    and acl.operation in _OPERATIONS_THAT_IMPLY_DESCRIBE
                )
                if acl.deny and is_operation_named:
                    return AccessDecision(principals[0], operation, False, acl)
                if (
                    not acl.deny
                    and (is_operation_named or is_operation_implied)
                    and (acl.name == name or not is_exact_name_required)
                ):
                    allowing_acl = allowing_acl or acl
        is_mailboxes_topic_read = (
            is_exact_name_required and name == MAILBOXES_TOPIC
        )  # The rest of the hub needs no more.
        if allowing_acl is None and (
            is_mailboxes_topic_read or resource_type not in ORIGINAL_RESOURCE_TYPES
        ):
            admin_decision = self.decide(principals, Operation.ALTER, ResourceType.CLUSTER)
            allowing_acl = admin_decision.acl if admin_decision.allowed else None
        return AccessDecision(principals[0], operation, allowing_acl is not None, allowing_acl)

    def _decide_mqtt_topic(
        self, principals: Sequence[str], operation: Operation, name: str, is_prefix: bool
    ) -> AccessDecision:
        levels = split_vhost_and_levels(name, prefixed=is_prefix)
        first_principal = principals[0]
        user = (
            first_principal.removeprefix(USER_PREFIX)
            if first_principal.startswith(USER_PREFIX)
            else USER_PLACEHOLDER
        )
        acls = [
            acl
            for principal in principals
            if principal in self._mqtt_acls
            for acl in self._mqtt_acls[principal].matching(levels, user)
            if acl.operation in (operation, Operation.ALL)
        ]
        exchange = f"{levels[0]}/{TOPIC_EXCHANGE}"
        if exchange_acl := self.decide(principals, operation, ResourceType.EXCHANGE, exchange).acl:
            acls.append(exchange_acl)
        deciding_acl = max(acls, key=lambda acl: acl.deny, default=None)
        return AccessDecision(
            first_principal, operation, bool(deciding_acl and not deciding_acl.deny), deciding_acl
        )
