"""What a cluster's entries allow: Kafka's model, with roles.

A denial wins, and what no ACL allows is denied. Who is allowed READ, WRITE, DELETE or ALTER is allowed
DESCRIBE; a denial implies nothing. A decision costs a look-up for each principal of the user and each
length of its prefixes, however many ACLs there are.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, assert_never

from streamlog.model.access.entries import (
    ANY,
    ROLE,
    USER,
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
from streamlog.model.internal_topics import SCHEDULES

_IMPLY_DESCRIBE: Final = (Operation.READ, Operation.WRITE, Operation.DELETE, Operation.ALTER)


class _Acls:
    """Of one principal and one type of resource."""

    def __init__(self) -> None:
        self._by_name: dict[str, list[Acl]] = {}
        self._by_prefix: dict[str, list[Acl]] = {}
        self._lengths: dict[int, None] = {}
        self._denials: list[Acl] = []

    def add(self, acl: Acl) -> None:
        if acl.prefixed or acl.name == ANY:
            prefix = acl.name if acl.prefixed else ""
            self._by_prefix.setdefault(prefix, []).append(acl)
            self._lengths[len(prefix)] = None
        else:
            self._by_name.setdefault(acl.name, []).append(acl)
        if acl.deny:
            self._denials.append(acl)

    def about(self, name: str, prefixed: bool) -> Iterator[Acl]:
        if prefixed:
            yield from (acl for acl in self._denials if acl.name.startswith(name))
        else:
            yield from self._by_name.get(name, ())
        for length in self._lengths:
            yield from self._by_prefix.get(name[:length], ())


class Policy:
    """Entries, indexed; it never changes."""

    def __init__(self, entries: Iterable[AccessEntry] = ()) -> None:
        self.users: dict[str, User] = {}
        self.api_keys: dict[str, ApiKey] = {}
        self._roles: dict[str, list[str]] = {}
        self._quotas: dict[str, Quota] = {}
        self._acls: dict[tuple[str, ResourceType], _Acls] = {}
        for entry in entries:
            match entry:
                case Acl():
                    if (key := (entry.principal, entry.resource_type)) not in self._acls:
                        self._acls[key] = _Acls()
                    self._acls[key].add(entry)
                case User():
                    self.users[entry.name] = entry
                case ApiKey():
                    self.api_keys[entry.key_id] = entry
                case RoleMember():
                    self._roles.setdefault(entry.user, []).append(entry.role)
                case Quota():
                    self._quotas[entry.user] = entry
                case _:
                    assert_never(entry)

    def quota_of(self, user: str) -> Quota | None:
        """Its own, or that of all users."""
        return self._quotas.get(user) or self._quotas.get(ANY)

    def roles_of(self, user: str, given: Iterable[str] = ()) -> list[str]:
        """Ascending, with those `given` by the OpenID provider."""
        return sorted({*self._roles.get(user, ()), *given})

    def principals_of(self, user: str, given_roles: Iterable[str] = ()) -> list[str]:
        """All that an ACL may call the user, its own name first."""
        roles = self.roles_of(user, given_roles)
        return [USER + user, *(ROLE + role for role in roles), USER + ANY]

    def everybody(self) -> Iterator[list[str]]:
        """The principals of each role and user that an entry names."""
        named = {principal for principal, _ in self._acls} | {USER + user for user in self._roles}
        for each in sorted(named):
            yield [each] if each.startswith(ROLE) else self.principals_of(each.removeprefix(USER))

    def decide(
        self,
        principals: Sequence[str],
        operation: Operation,
        resource_type: ResourceType,
        name: str = ANY,
        *,
        prefixed: bool = False,
    ) -> AccessDecision:
        """About a resource; with `prefixed` about every one whose name may ever begin so."""
        allowing = None
        # It holds records of all topics, so "*" would get round a denial of one.
        by_name_only = (operation, name) == (Operation.READ, SCHEDULES)
        for principal in principals:
            acls = self._acls.get((principal, resource_type))
            for acl in acls.about(name, prefixed) if acls else ():
                named = acl.operation in (operation, Operation.ALL)
                implied = operation is Operation.DESCRIBE and acl.operation in _IMPLY_DESCRIBE
                if acl.deny and named:
                    return AccessDecision(principals[0], operation, False, acl)
                if not acl.deny and (named or implied) and (acl.name == name or not by_name_only):
                    allowing = allowing or acl
        return AccessDecision(principals[0], operation, allowing is not None, allowing)
