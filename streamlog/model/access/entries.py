"""What a cluster keeps about its users; `proto/streamlog/v1/access_service.proto` has the ranges.

Each entry has a `key`: a second entry of that key takes the place of the first. Neither `repr` nor `str`
shows a secret.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import IntEnum
from typing import Final

from streamlog.model.access.scram import ScramCredential

ANY: Final = "*"
USER: Final = "User:"
ROLE: Final = "Role:"
OIDC: Final = "oidc:"
"""Before the names of the OpenID provider's users, so that it can not name one of the cluster's."""
API_KEY: Final = "slk_"
"""Begins an API key, which goes on with its id, "_" and its secret."""
API_KEY_RANDOM_BYTES: Final = 40


class ResourceType(IntEnum):
    """What an ACL is about."""

    TOPIC = 2
    GROUP = 3
    CLUSTER = 4


class Operation(IntEnum):
    """What is done with a resource."""

    ALL = 2
    READ = 3
    WRITE = 4
    CREATE = 5
    DELETE = 6
    ALTER = 7
    DESCRIBE = 8
    ALTER_CONFIGS = 11


OPERATIONS: Final[Mapping[ResourceType, tuple[Operation, ...]]] = {
    ResourceType.TOPIC: tuple(each for each in Operation if each is not Operation.ALL),
    ResourceType.GROUP: (Operation.READ, Operation.DELETE, Operation.DESCRIBE),
    ResourceType.CLUSTER: (Operation.ALTER, Operation.DESCRIBE),
}
"""That each type of resource has, besides ALL."""


def resource_text(resource_type: ResourceType, name: str, *, prefixed: bool = False) -> str:
    """For sentences: "topic 'orders'", "all groups", "the cluster"."""
    kind = resource_type.name.lower()
    if resource_type is ResourceType.CLUSTER:
        return "the cluster"
    if name == ("" if prefixed else ANY):
        return f"all {kind}s"
    return f"{kind}s that begin with {name!r}" if prefixed else f"{kind} {name!r}"


@dataclass(frozen=True, slots=True)
class User:
    """A person or a program."""

    name: str
    credentials: tuple[ScramCredential, ...] = ()

    @property
    def key(self) -> str:
        return f"user {self.name}"

    def __str__(self) -> str:
        return self.key


@dataclass(frozen=True, slots=True)
class ApiKey:
    """What is kept of a bearer token that has the rights of a user."""

    key_id: str
    user: str = ""
    token_hash: bytes = field(default=b"", repr=False)
    expires_at_ms: int = 0
    """Unix milliseconds; 0: never."""
    description: str = ""

    @property
    def key(self) -> str:
        return f"API key {self.key_id}"

    def __str__(self) -> str:
        return f"{self.key} of {self.user}" if self.user else self.key


@dataclass(frozen=True, slots=True)
class RoleMember:
    """A user has a role."""

    role: str
    user: str

    @property
    def key(self) -> str:
        return f"role {self.role} of {self.user}"

    def __str__(self) -> str:
        return self.key


@dataclass(frozen=True, slots=True)
class Acl:
    """Allows or denies one operation."""

    principal: str
    """ "User:alice", "Role:analysts" or "User:*"."""
    operation: Operation
    resource_type: ResourceType
    name: str = ANY
    prefixed: bool = False
    deny: bool = False

    @property
    def key(self) -> str:
        resource = resource_text(self.resource_type, self.name, prefixed=self.prefixed)
        verb = "deny" if self.deny else "allow"
        return f"{verb} {self.principal} {self.operation.name} on {resource}"

    def __str__(self) -> str:
        return self.key


@dataclass(frozen=True, slots=True)
class Quota:
    """What a user may use of each node; 0: unlimited."""

    user: str
    """ "*": each user without a quota of its own."""
    produce_bytes_per_second: int = 0
    fetch_bytes_per_second: int = 0
    calls_per_second: int = 0
    changes_per_second: int = 0

    @property
    def key(self) -> str:
        return f"quota of {self.user}"

    @property
    def rates(self) -> Mapping[str, int]:
        """By the names of their fields."""
        return {name: getattr(self, name) for name in self.__match_args__[1:]}

    def __str__(self) -> str:
        return " ".join([self.key, *(f"{key}={rate}" for key, rate in self.rates.items() if rate)])


AccessEntry = User | ApiKey | RoleMember | Acl | Quota


@dataclass(frozen=True, slots=True)
class AccessDecision:
    """Whether a principal may do something."""

    principal: str
    operation: Operation
    allowed: bool
    acl: Acl | None
    """That decides; None: no ACL allows it."""


def new_api_key(user: str, random: bytes) -> tuple[ApiKey, str]:
    """A key and its token, of API_KEY_RANDOM_BYTES that nobody can guess."""
    key_id = random[:8].hex()
    token = f"{API_KEY}{key_id}_{random[8:].hex()}"
    return ApiKey(key_id, user, token_hash(token)), token


def token_hash(token: str) -> bytes:
    """A fast hash is enough for a secret of 256 random bits."""
    return hashlib.sha256(token.encode(errors="replace")).digest()


def without_secrets(entry: AccessEntry) -> AccessEntry:
    """As it may be shown."""
    match entry:
        case User():
            shown = (ScramCredential(each.mechanism, each.iterations) for each in entry.credentials)
            return User(entry.name, tuple(shown))
        case ApiKey():
            return replace(entry, token_hash=b"")
        case _:
            return entry
