"""This module draws random changes to the guests' access to one topic, and computes the result.

It is the oracle, so it derives the permissions without the node's authorizer. A revoked credential
never becomes valid again. Secrets are numbered instead of random, so that each password's keys are
derived only once.
"""

from __future__ import annotations

import hashlib
import random
from dataclasses import dataclass
from functools import cache
from typing import Final

from streamlog.client import Security
from streamlog.model.access import scram
from streamlog.model.access.entries import (
    API_KEY_RANDOM_BYTES,
    AccessEntry,
    Acl,
    ApiKey,
    Operation,
    Quota,
    ResourceType,
    RoleMember,
    User,
    new_api_key,
)

TOPIC: Final = "guarded"
GUESTS: Final = ("ada", "bob")
ROLE: Final = "guests"
ACLS_MAX: Final = 4
"""The limit on ACLs is low, so that most changes affect some permission."""
CHANGES: Final = (
    "add ACL",
    "remove ACL",
    "change role",
    "change password",
    "replace key",
    "set quota",
    "delete user",
    "create user",
)
_WEIGHTS: Final = (5, 4, 2, 2, 1, 1, 1, 0)
_FITTING: Final = ((ResourceType.TOPIC, TOPIC, False), (ResourceType.TOPIC, TOPIC[:3], True))
_OTHERS: Final = ((ResourceType.TOPIC, TOPIC[:3], False), (ResourceType.GROUP, TOPIC, False))
"""The type, name and `prefixed` flag of ACLs that resemble the topic's but do not match it."""


@dataclass(frozen=True, slots=True)
class Credential:
    """A credential is a guest's or user's password or API key, or the absence of both."""

    name: str
    user: str
    security: Security


ANONYMOUS: Final = Credential("anonymous", "", Security())


@dataclass(frozen=True, slots=True)
class Change:
    """A change holds the entries of one call of AlterAccess."""

    kind: str
    put: tuple[AccessEntry, ...] = ()
    remove: tuple[AccessEntry, ...] = ()


@cache
def with_password(user: str, number: int = 0) -> tuple[User, Credential]:
    """Return the user entry that the cluster stores, and the client's matching password."""
    name = f"{user}-password-{number}"
    salt = hashlib.sha256(name.encode()).digest()
    derived = scram.derive_credential(scram.SHA_256, name, salt, scram.ITERATIONS_MIN)
    return User(user, (derived,)), Credential(name, user, Security(user=user, password=name))


def with_key(user: str, number: int = 0) -> tuple[ApiKey, Credential]:
    """Return the API key entry that the cluster stores, and the client's matching token."""
    name = f"{user}-key-{number}"
    key, token = new_api_key(user, hashlib.shake_128(name.encode()).digest(API_KEY_RANDOM_BYTES))
    return key, Credential(name, user, Security(token=token))


class Policy:
    """The policy models the cluster's access rules after all changes that were drawn so far."""

    def __init__(self) -> None:
        self.valid: list[Credential] = []
        self.invalid = [ANONYMOUS, with_key(GUESTS[0])[1]]
        """Credentials that were never valid, followed by revoked ones in the order of revocation.
        """
        self._keys: dict[str, ApiKey] = {}
        """The API key of each guest that exists."""
        self._acls: list[Acl] = []
        self._members: set[str] = set()
        self._secrets = 0

    def rights(self) -> list[str]:
        """Return all current permissions, as strings such as "ada-key-2:WRITE"."""
        return [f"{each.name}:{what}" for each in self.valid for what in self._allowed(each.user)]

    def _allowed(self, user: str) -> list[str]:
        principals = [f"User:{user}", *([f"Role:{ROLE}"] if user in self._members else [])]
        said = {
            (acl.operation, acl.deny)
            for acl in self._acls
            if acl.principal in principals and _fits(acl)
        }
        if any(not deny for _, deny in said):
            said.add((Operation.DESCRIBE, False))
        return ["LOGIN"] + [
            each.name
            for each in (Operation.READ, Operation.WRITE, Operation.DESCRIBE)
            if {deny for operation, deny in said if operation in {each, Operation.ALL}} == {False}
        ]

    def draw(self, rng: random.Random) -> Change:
        """Draw the next change, apply it to this model, and return it."""
        user = rng.choice(GUESTS)
        kind = rng.choices(CHANGES, _WEIGHTS)[0] if user in self._keys else "create user"
        put: tuple[AccessEntry, ...] = ()
        remove: tuple[AccessEntry, ...] = ()
        match kind:
            case "create user":
                self._acls.append(Acl(f"User:{user}", Operation.ALL, ResourceType.TOPIC, TOPIC))
                put = (self._new_password(user), self._new_key(user), self._acls[-1])
            case "delete user":
                remove = (User(user),)
                self._revoke(f"{user}-")
                del self._keys[user]
                self._members.discard(user)
                self._acls = [acl for acl in self._acls if acl.principal != f"User:{user}"]
            case "change password":
                put = (self._new_password(user),)
            case "replace key":
                remove, put = (self._keys[user],), (self._new_key(user),)
            case "change role":
                self._members ^= {user}
                member = (RoleMember(ROLE, user),)
                put, remove = (member, ()) if user in self._members else ((), member)
            case "set quota":
                rate = rng.choice([1_024, 1_000_000])
                put = (Quota(user, rate, rate, rng.choice([0, 10])),)
            case _:
                return self._change_acl(user, rng, removes=kind == "remove ACL")
        return Change(kind, put, remove)

    def _change_acl(self, user: str, rng: random.Random, *, removes: bool) -> Change:
        if len(self._acls) >= (2 if removes else ACLS_MAX):
            idle = [acl for acl in self._acls if acl.deny or not _fits(acl)]
            acl = rng.choice(self._acls + 3 * idle)
        else:
            resource = rng.choice(3 * _FITTING + _OTHERS)
            operation = rng.choice([Operation.READ, Operation.WRITE, Operation.ALL])
            acl = Acl(
                rng.choice([f"User:{user}", f"User:{user}", f"Role:{ROLE}"]),
                operation if resource in _FITTING else Operation.ALL,
                *resource,
                deny=rng.random() < 0.2,
            )
        if acl in self._acls:
            self._acls.remove(acl)
            return Change("remove ACL", remove=(acl,))
        self._acls.append(acl)
        return Change("add ACL", put=(acl,))

    def _new_password(self, user: str) -> User:
        self._revoke(f"{user}-password-")
        self._secrets += 1
        entry, credential = with_password(user, self._secrets)
        self.valid.append(credential)
        return entry

    def _new_key(self, user: str) -> ApiKey:
        self._revoke(f"{user}-key-")
        self._secrets += 1
        self._keys[user], credential = with_key(user, self._secrets)
        self.valid.append(credential)
        return self._keys[user]

    def _revoke(self, prefix: str) -> None:
        self.invalid += [each for each in self.valid if each.name.startswith(prefix)]
        self.valid = [each for each in self.valid if not each.name.startswith(prefix)]


def _fits(acl: Acl) -> bool:
    return (acl.resource_type, acl.name, acl.prefixed) in _FITTING
