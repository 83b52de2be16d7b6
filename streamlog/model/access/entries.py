"""Defines the entries that a cluster stores for access control: users, API keys, roles, ACLs and
quotas.

Each entry has a `key`, and a new entry replaces an existing one with the same key. Neither `repr`
nor `str` shows a secret. `proto/streamlog/v1/access_service.proto` documents the allowed values.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import IntEnum
from typing import Final

from streamlog.model.access.scram import ScramCredential

ANY: Final = "*"
USER_PREFIX: Final = "User:"
ROLE_PREFIX: Final = "Role:"
OIDC_PREFIX: Final = "oidc:"
"""The prefix of the OpenID provider's user names. It keeps the provider from naming a local user.
"""
API_KEY_PREFIX: Final = "slk_"
"""The prefix of an API key's token. It is followed by the key's id, "_" and the secret."""
API_KEY_RANDOM_BYTES: Final = 40
KEY_ID_PATTERN: Final = "[0-9a-f]{16}"
"""The form of an API key's id, as a regular expression."""


class ResourceType(IntEnum):
    """The type of resource that an ACL applies to."""

    TOPIC = 2
    GROUP = 3
    CLUSTER = 4
    TRANSACTIONAL_ID = 5
    SUBJECT = 100
    EXCHANGE = 101
    MQTT_TOPIC = 102

    @property
    def noun(self) -> str:
        """The resource type as it is written in a message, such as "transactional id"."""
        return self.name.lower().replace("_", " ").replace("mqtt", "MQTT")

    @property
    def with_article(self) -> str:
        """The resource type with its indefinite article, such as "a topic" or "an exchange"."""
        return f"{'an' if self.name in ('EXCHANGE', 'MQTT_TOPIC') else 'a'} {self.noun}"


class Operation(IntEnum):
    """An operation that an ACL allows or denies."""

    ALL = 2
    READ = 3
    WRITE = 4
    CREATE = 5
    DELETE = 6
    ALTER = 7
    DESCRIBE = 8
    ALTER_CONFIGS = 11


OPERATIONS_BY_RESOURCE_TYPE: Final[Mapping[ResourceType, tuple[Operation, ...]]] = {
    ResourceType.TOPIC: tuple(each for each in Operation if each is not Operation.ALL),
    ResourceType.GROUP: (Operation.READ, Operation.DELETE, Operation.DESCRIBE),
    ResourceType.CLUSTER: (Operation.ALTER, Operation.DESCRIBE),
    ResourceType.TRANSACTIONAL_ID: (Operation.WRITE, Operation.DESCRIBE),
    ResourceType.SUBJECT: (
        Operation.READ,
        Operation.WRITE,
        Operation.DELETE,
        Operation.DESCRIBE,
        Operation.ALTER_CONFIGS,
    ),
    ResourceType.EXCHANGE: (
        Operation.READ,
        Operation.WRITE,
        Operation.CREATE,
        Operation.DELETE,
        Operation.DESCRIBE,
    ),
    ResourceType.MQTT_TOPIC: (Operation.READ, Operation.WRITE),
}
"""The operations that each type of resource supports, besides ALL."""
ORIGINAL_RESOURCE_TYPES: Final = (ResourceType.TOPIC, ResourceType.GROUP, ResourceType.CLUSTER)
"""The resource types that every cluster version with ACLs supports."""
KAFKA_RESOURCE_TYPES: Final = (*ORIGINAL_RESOURCE_TYPES, ResourceType.TRANSACTIONAL_ID)
"""The ACL resource types that Kafka also has."""


def normalize_principal(text: str) -> str:
    """Return `text` as an ACL principal, which begins with "User:" or "Role:". A bare name is a user."""
    for principal_prefix in (USER_PREFIX, ROLE_PREFIX):
        if text.lower().startswith(principal_prefix.lower()):
            return principal_prefix + text[len(principal_prefix) :]
    return USER_PREFIX + text


def describe_resource(resource_type: ResourceType, name: str, *, prefixed: bool = False) -> str:
    """Describe a resource for a message, such as "topic 'orders'", "all groups" or "the cluster"."""
    resource_noun = resource_type.noun
    if resource_type is ResourceType.CLUSTER:
        return "the cluster"
    if name == ("" if prefixed else ANY):
        return f"all {resource_noun}s"
    return f"{resource_noun}s that begin with {name!r}" if prefixed else f"{resource_noun} {name!r}"


@dataclass(frozen=True, slots=True)
class User:
    """A person or a program that can log in, with its password credentials."""

    name: str
    credentials: tuple[ScramCredential, ...] = ()

    @property
    def key(self) -> str:
        return f"user {self.name}"

    def __str__(self) -> str:
        return self.key


@dataclass(frozen=True, slots=True)
class ApiKey:
    """The stored form of a bearer token that has the permissions of a user."""

    key_id: str
    user: str = ""
    token_hash: bytes = field(default=b"", repr=False)
    expires_at_ms: int = 0
    """When the key expires, in Unix milliseconds, or 0 if it never does."""
    description: str = ""
    shared_access: bool = False
    """Whether Service Bus clients may use this API key to make shared access signatures.

    If so, anybody who has the stored `token_hash` can make such signatures too.
    """

    @property
    def key(self) -> str:
        return f"API key {self.key_id}"

    def __str__(self) -> str:
        return f"{self.key} of {self.user}" if self.user else self.key


@dataclass(frozen=True, slots=True)
class RoleMember:
    """The membership of one user in one role."""

    role: str
    user: str

    @property
    def key(self) -> str:
        return f"role {self.role} of {self.user}"

    def __str__(self) -> str:
        return self.key


@dataclass(frozen=True, slots=True)
class Acl:
    """A rule that allows or denies a principal one operation on a resource."""

    principal: str
    """The principal, such as "User:alice", "Role:analysts" or "User:*"."""
    operation: Operation
    resource_type: ResourceType
    name: str = ANY
    prefixed: bool = False
    deny: bool = False

    @property
    def key(self) -> str:
        resource = describe_resource(self.resource_type, self.name, prefixed=self.prefixed)
        verb = "deny" if self.deny else "allow"
        return f"{verb} {self.principal} {self.operation.name} on {resource}"

    def __str__(self) -> str:
        return self.key


@dataclass(frozen=True, slots=True)
class Quota:
    """The rates that a user may use on each node. A rate of 0 is unlimited."""

    user: str
    """The user's name, or "*" for every user who has no quota of their own."""
    produce_bytes_per_second: int = 0
    fetch_bytes_per_second: int = 0
    calls_per_second: int = 0
    changes_per_second: int = 0

    @property
    def key(self) -> str:
        return f"quota of {self.user}"

    @property
    def rates(self) -> Mapping[str, int]:
        """The quota's rate limits by field name, such as {"calls_per_second": 100, ...}."""
        return {name: getattr(self, name) for name in self.__match_args__[1:]}

    def __str__(self) -> str:
        return " ".join([self.key, *(f"{key}={rate}" for key, rate in self.rates.items() if rate)])


AccessEntry = User | ApiKey | RoleMember | Acl | Quota


@dataclass(frozen=True, slots=True)
class AccessDecision:
    """The result of checking whether a principal may perform an operation."""

    principal: str
    operation: Operation
    allowed: bool
    acl: Acl | None
    """The ACL that decided, or None if no ACL allows the operation."""


def new_api_key(user: str, random_bytes: bytes) -> tuple[ApiKey, str]:
    """Return a new API key for the user, and its secret token.

    `random_bytes` must be API_KEY_RANDOM_BYTES unguessable bytes.
    """
    key_id = random_bytes[:8].hex()
    api_key_secret = f"{API_KEY_PREFIX}{key_id}_{random_bytes[8:].hex()}"
    return ApiKey(key_id, user, token_hash(api_key_secret)), api_key_secret


def token_hash(token: str) -> bytes:
    """Return the hash that is stored for a token. A fast hash suffices for 256 random bits."""
    return hashlib.sha256(token.encode(errors="replace")).digest()


def without_secrets(entry: AccessEntry) -> AccessEntry:
    """Return the entry without its salts, keys and hashes, so that it can be shown."""
    match entry:
        case User():
            redacted_credentials = (
                ScramCredential(credential.mechanism, credential.iterations)
                for credential in entry.credentials
            )
            return User(entry.name, tuple(redacted_credentials))
        case ApiKey():
            return replace(entry, token_hash=b"")
        case _:
            return entry
