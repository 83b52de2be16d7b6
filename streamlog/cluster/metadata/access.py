"""Decides changes to users, API keys, roles, ACLs and quotas.

Invariant: every user that an entry names either exists or belongs to the OpenID provider. A
misspelt name is therefore refused, and a new user never inherits the entries of a deleted user of
that name.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Final

from replication.runtime.machine import CommandDecision
from streamlog.cluster.metadata.records import AccessChanged, AlterAccess, Record
from streamlog.cluster.metadata.replay import was_request_executed
from streamlog.cluster.metadata.state import MetadataState
from streamlog.model.access.checks import check_entry
from streamlog.model.access.entries import (
    ANY,
    OIDC_PREFIX,
    USER_PREFIX,
    AccessEntry,
    Acl,
    ApiKey,
    Operation,
    ResourceType,
    User,
    without_secrets,
)
from streamlog.model.access.policy import AccessPolicy
from streamlog.model.cluster_version import (
    VERSION_WITH_ACLS,
    VERSION_WITH_MESSAGING,
    VERSION_WITH_MQTT,
    VERSION_WITH_MQTT_PREFIXES,
    VERSION_WITH_SCHEMA_REGISTRY,
    VERSION_WITH_SHARED_ACCESS,
    VERSION_WITH_TRANSACTIONS,
    version_needed_message,
)
from streamlog.model.errors import Reason, StreamlogError

_VERSION_GATED_RESOURCE_TYPES: Final = (
    (ResourceType.SUBJECT, "ACLs on subjects", VERSION_WITH_SCHEMA_REGISTRY),
    (ResourceType.TRANSACTIONAL_ID, "ACLs on transactional ids", VERSION_WITH_TRANSACTIONS),
    (ResourceType.EXCHANGE, "ACLs on exchanges", VERSION_WITH_MESSAGING),
    (ResourceType.MQTT_TOPIC, "ACLs on MQTT topics", VERSION_WITH_MQTT),
)
ENTRIES_MAX: Final = 20_000
"""The most access entries (users, API keys, role members, ACLs and quotas) that a cluster may have.

Every node re-indexes all entries at each change, which takes about 30 ms at the limit.
"""
EXTRA_DENIALS_MAX: Final = 5_000
"""How many deny ACLs may be added beyond ENTRIES_MAX, so that an administrator can always stop a user."""
SHOWN_CHARACTERS_MAX: Final = 600


def alter_access(state: MetadataState, command: AlterAccess) -> CommandDecision[Record]:
    """Validate a change to users, API keys, roles, ACLs or quotas, and return the record to commit.

    The response lists the added and removed entries. Even a request that changes nothing produces a
    record. Otherwise a late retry of that request could undo a change that was made in between.
    """
    for feature_name, required_version in required_access_features(command.put):
        if state.cluster_version < required_version:
            raise StreamlogError(
                Reason.UNSUPPORTED_VERSION,
                version_needed_message(feature_name, required_version, state.cluster_version),
            )
    if was_request_executed(state, command.request_id):
        return CommandDecision((), AccessChanged(command.put, command.remove))
    if command.only_first and state.decoy_key:
        return CommandDecision((), AccessChanged())
    old_entries = state.access
    if command.merge_credentials:
        command = replace(
            command, put=tuple(_merge_credentials(old_entries, entry) for entry in command.put)
        )
    new_entries = _put_entries(_remove_entries(old_entries, command.remove), command)
    _check_entry_limit(old_entries, new_entries)
    if command.caller:
        _check_caller_not_locked_out(new_entries, command)
    access_change = AccessChanged(
        _entries_missing_from(old_entries, new_entries),
        tuple(map(without_secrets, _entries_missing_from(new_entries, old_entries))),
    )
    decoy_key = b"" if state.decoy_key else command.decoy_key
    record = replace(access_change, decoy_key=decoy_key, request_id=command.request_id)
    return CommandDecision(() if command.validate_only else (record,), access_change)


def required_access_features(entries: tuple[AccessEntry, ...]) -> Iterator[tuple[str, int]]:
    """Yield (feature name, minimum cluster version) for the features that these access entries use."""
    yield "users and ACLs", VERSION_WITH_ACLS
    used_resource_types = {entry.resource_type for entry in entries if isinstance(entry, Acl)}
    yield from (
        (feature_name, required_version)
        for resource_type, feature_name, required_version in _VERSION_GATED_RESOURCE_TYPES
        if resource_type in used_resource_types
    )
    if any(isinstance(entry, ApiKey) and entry.shared_access for entry in entries):
        yield "API keys with shared access", VERSION_WITH_SHARED_ACCESS
    if any(map(_is_mqtt_prefix_acl, entries)):
        yield "ACLs on prefixes of MQTT topics", VERSION_WITH_MQTT_PREFIXES


def _is_mqtt_prefix_acl(entry: AccessEntry) -> bool:
    return (
        isinstance(entry, Acl) and entry.prefixed and entry.resource_type is ResourceType.MQTT_TOPIC
    )


def _merge_credentials(entries: Mapping[str, AccessEntry], entry: AccessEntry) -> AccessEntry:
    """Return a `User` entry with its stored credentials added, unless it brings new ones for them.

    A credential with 0 iterations deletes the stored credential of its SCRAM mechanism. An entry that is
    not a user is returned unchanged.
    """
    if not isinstance(entry, User):
        return entry
    stored_entry = entries.get(entry.key)
    credentials_by_mechanism = (
        {credential.mechanism: credential for credential in stored_entry.credentials}
        if isinstance(stored_entry, User)
        else {}
    )
    for credential in entry.credentials:
        if credential.iterations:
            credentials_by_mechanism[credential.mechanism] = credential
        elif credentials_by_mechanism.pop(credential.mechanism, None) is None:
            credential_description = f"{credential.mechanism} credential of {entry}"[
                :SHOWN_CHARACTERS_MAX
            ]
            raise StreamlogError(
                Reason.UNKNOWN_ACCESS_ENTRY, f"there is no {credential_description}"
            )
    return User(entry.name, tuple(credentials_by_mechanism.values()))


def _entries_missing_from(
    other_entries: Mapping[str, AccessEntry], entries: Mapping[str, AccessEntry]
) -> tuple[AccessEntry, ...]:
    """Return the `entries` that `other_entries` lacks or has with another value, sorted by key."""
    keys = (key for key, entry in entries.items() if other_entries.get(key) is not entry)
    return tuple(entries[key] for key in sorted(keys) if other_entries.get(key) != entries[key])


def _remove_entries(
    entries: Mapping[str, AccessEntry], removed_entries: tuple[AccessEntry, ...]
) -> dict[str, AccessEntry]:
    """Return the entries without `removed_entries`, and without any entry that refers to a removed user."""
    remaining_entries = dict(entries)
    for entry in removed_entries:
        _check_entry_exists(entries, entry)
        remaining_entries.pop(entry.key, None)
    if removed_users := {entry.name for entry in removed_entries if isinstance(entry, User)}:
        return {
            key: entry
            for key, entry in remaining_entries.items()
            if _user_of(entry) not in removed_users
        }
    return remaining_entries


def _put_entries(
    entries: Mapping[str, AccessEntry], command: AlterAccess
) -> dict[str, AccessEntry]:
    """Validate the command's new entries, and return `entries` with them added."""
    new_entries = {**entries, **{entry.key: entry for entry in command.put}}
    for entry in command.put:
        check_entry(entry)
        if not isinstance(entry, User):
            check_user_exists(new_entries, _user_of(entry))
        elif command.replace_users:
            _check_entry_exists(entries, entry)
        elif entries.get(entry.key, entry) != entry and not command.merge_credentials:
            raise StreamlogError(Reason.USER_EXISTS, f"the {entry} exists")
    return new_entries


def _check_entry_limit(
    old_entries: Mapping[str, AccessEntry], new_entries: Mapping[str, AccessEntry]
) -> None:
    """Raise INVALID_REQUEST if a change adds access entries beyond the cluster's limit.

    ACLs that deny have a higher limit.
    """
    if len(new_entries) <= max(ENTRIES_MAX, len(old_entries)):
        return
    added_entries = [entry for key, entry in new_entries.items() if key not in old_entries]
    if all(isinstance(entry, Acl) and entry.deny for entry in added_entries):
        entries_max = ENTRIES_MAX + EXTRA_DENIALS_MAX
        if len(new_entries) <= entries_max or all(map(_denies_user_everything, added_entries)):
            return
        advice = 'remove some, or deny a user ALL on "*"'
    else:
        entries_max = ENTRIES_MAX
        advice = "use roles and prefixes; denials can still be added"
    raise StreamlogError(
        Reason.INVALID_REQUEST,
        f"the cluster would have {len(new_entries)} users, API keys, members of roles, ACLs and"
        f" quotas; at most {entries_max} are allowed: {advice}",
    )


def _denies_user_everything(denial: AccessEntry) -> bool:
    """Return whether an ACL denies one local user every operation on all resources of one type.

    Such ACLs are exempt from the limit on entries, because a user can have only one for each type.
    """
    user = _user_of(denial)
    covers_everything = isinstance(denial, Acl) and (denial.operation, denial.name) == (
        Operation.ALL,
        ANY,
    )
    return covers_everything and user != ANY and not user.startswith(OIDC_PREFIX)


def _user_of(entry: AccessEntry) -> str:
    """Return the user that the entry refers to, or ANY if it refers to no single user."""
    match entry:
        case User():
            return entry.name
        case Acl():
            return (
                entry.principal.removeprefix(USER_PREFIX)
                if entry.principal.startswith(USER_PREFIX)
                else ANY
            )
        case _:
            return entry.user


def check_user_exists(entries: Mapping[str, AccessEntry], user_name: str) -> None:
    """Raise UNKNOWN_ACCESS_ENTRY unless `user_name` is an existing user, an OpenID user or the wildcard."""
    if user_name != ANY and not user_name.startswith(OIDC_PREFIX):
        _check_entry_exists(entries, User(user_name))


def _check_entry_exists(entries: Mapping[str, AccessEntry], entry: AccessEntry) -> None:
    if entry.key not in entries:
        entry_description = f'ACL "{entry}"' if isinstance(entry, Acl) else entry.key
        raise StreamlogError(
            Reason.UNKNOWN_ACCESS_ENTRY, f"there is no {entry_description[:SHOWN_CHARACTERS_MAX]}"
        )


def _check_caller_not_locked_out(entries: Mapping[str, AccessEntry], command: AlterAccess) -> None:
    """Raise INVALID_REQUEST if the caller could no longer change users and ACLs after the change."""
    policy = AccessPolicy(entries.values())
    user = command.caller
    principals = policy.principals_of(user, command.caller_roles)
    does_caller_exist = user in policy.users or user.startswith(OIDC_PREFIX)
    if not (
        does_caller_exist
        and policy.decide(principals, Operation.ALTER, ResourceType.CLUSTER).allowed
    ):
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"after this change {user} could not change users and ACLs any more: let another"
            " administrator make it, or force it",
        )
