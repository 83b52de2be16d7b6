"""Decides changes to users, API keys, roles, ACLs and quotas.

Invariant: every user that an entry names either exists or belongs to the OpenID provider. A
misspelt name is therefore refused, and a new user never inherits the entries of a deleted user of
that name.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Final

from replication.runtime.machine import Decision
from streamlog.cluster.metadata.records import AccessChanged, AlterAccess, Record
from streamlog.cluster.metadata.replay import was_done
from streamlog.cluster.metadata.state import MetadataState
from streamlog.model.access.checks import check_entry
from streamlog.model.access.entries import (
    ANY,
    OIDC,
    USER,
    AccessEntry,
    Acl,
    ApiKey,
    Operation,
    ResourceType,
    User,
    without_secrets,
)
from streamlog.model.access.policy import Policy
from streamlog.model.cluster_version import (
    ACCESS,
    DEVICES,
    MESSAGING,
    MQTT_PREFIXES,
    SCHEMA_REGISTRY,
    SHARED_ACCESS,
    TRANSACTIONS,
    version_needed,
)
from streamlog.model.errors import Reason, StreamlogError

_LATER_RESOURCE_TYPES: Final = (
    (ResourceType.SUBJECT, "ACLs on subjects", SCHEMA_REGISTRY),
    (ResourceType.TRANSACTIONAL_ID, "ACLs on transactional ids", TRANSACTIONS),
    (ResourceType.EXCHANGE, "ACLs on exchanges", MESSAGING),
    (ResourceType.MQTT_TOPIC, "ACLs on MQTT topics", DEVICES),
)
ENTRIES_MAX: Final = 20_000
"""The most access entries per cluster.

Every node re-indexes all entries at each change, which takes about 30 ms at the limit.
"""
EXTRA_DENIALS_MAX: Final = 5_000
"""Denials that may be added beyond ENTRIES_MAX, so that an administrator can always stop a user."""
SHOWN_CHARACTERS_MAX: Final = 600


def alter_access(state: MetadataState, command: AlterAccess) -> Decision[Record]:
    """Decide a change to access entries, and respond with what changes.

    Even a request that changes nothing produces a record. Otherwise a late retry of it could undo a
    change that was made in between.
    """
    for what, needed in features_of_access(command.put):
        if state.cluster_version < needed:
            raise StreamlogError(
                Reason.UNSUPPORTED_VERSION, version_needed(what, needed, state.cluster_version)
            )
    if was_done(state, command.request_id):
        return Decision((), AccessChanged(command.put, command.remove))
    if command.only_first and state.decoy_key:
        return Decision((), AccessChanged())
    before = state.access
    if command.merge_credentials:
        command = replace(command, put=tuple(_merged(before, each) for each in command.put))
    after = _with(_without(before, command.remove), command)
    _check_room(before, after)
    if command.caller:
        _check_not_locked_out(after, command)
    change = AccessChanged(
        _not_in(before, after), tuple(map(without_secrets, _not_in(after, before)))
    )
    decoy_key = b"" if state.decoy_key else command.decoy_key
    record = replace(change, decoy_key=decoy_key, request_id=command.request_id)
    return Decision(() if command.validate_only else (record,), change)


def features_of_access(entries: tuple[AccessEntry, ...]) -> Iterator[tuple[str, int]]:
    """Yield the features that these entries use, each with the cluster version that it needs."""
    yield "users and ACLs", ACCESS
    used = {entry.resource_type for entry in entries if isinstance(entry, Acl)}
    yield from ((what, needed) for each, what, needed in _LATER_RESOURCE_TYPES if each in used)
    if any(isinstance(entry, ApiKey) and entry.shared_access for entry in entries):
        yield "API keys with shared access", SHARED_ACCESS
    if any(map(_is_mqtt_prefix, entries)):
        yield "ACLs on prefixes of MQTT topics", MQTT_PREFIXES


def _is_mqtt_prefix(entry: AccessEntry) -> bool:
    return (
        isinstance(entry, Acl) and entry.prefixed and entry.resource_type is ResourceType.MQTT_TOPIC
    )


def _merged(entries: Mapping[str, AccessEntry], entry: AccessEntry) -> AccessEntry:
    """Return a user with its new credentials merged into the stored ones. Other entries are unchanged.

    A credential with 0 iterations deletes the stored credential of its mechanism.
    """
    if not isinstance(entry, User):
        return entry
    before = entries.get(entry.key)
    kept = {each.mechanism: each for each in before.credentials} if isinstance(before, User) else {}
    for each in entry.credentials:
        if each.iterations:
            kept[each.mechanism] = each
        elif kept.pop(each.mechanism, None) is None:
            what = f"{each.mechanism} credential of {entry}"[:SHOWN_CHARACTERS_MAX]
            raise StreamlogError(Reason.UNKNOWN_ACCESS_ENTRY, f"there is no {what}")
    return User(entry.name, tuple(kept.values()))


def _not_in(
    others: Mapping[str, AccessEntry], entries: Mapping[str, AccessEntry]
) -> tuple[AccessEntry, ...]:
    """Return the `entries` that `others` lacks or has with another value, sorted by key."""
    keys = (key for key, entry in entries.items() if others.get(key) is not entry)
    return tuple(entries[key] for key in sorted(keys) if others.get(key) != entries[key])


def _without(
    entries: Mapping[str, AccessEntry], removed: tuple[AccessEntry, ...]
) -> dict[str, AccessEntry]:
    """Return the entries without `removed`, and without any entry that refers to a removed user."""
    left = dict(entries)
    for entry in removed:
        _check_exists(entries, entry)
        left.pop(entry.key, None)
    if users := {entry.name for entry in removed if isinstance(entry, User)}:
        return {key: entry for key, entry in left.items() if _user_of(entry) not in users}
    return left


def _with(entries: Mapping[str, AccessEntry], command: AlterAccess) -> dict[str, AccessEntry]:
    """Validate the command's new entries, and return `entries` with them added."""
    after = {**entries, **{entry.key: entry for entry in command.put}}
    for entry in command.put:
        check_entry(entry)
        if not isinstance(entry, User):
            check_user(after, _user_of(entry))
        elif command.replace_users:
            _check_exists(entries, entry)
        elif entries.get(entry.key, entry) != entry and not command.merge_credentials:
            raise StreamlogError(Reason.USER_EXISTS, f"the {entry} exists")
    return after


def _check_room(before: Mapping[str, AccessEntry], after: Mapping[str, AccessEntry]) -> None:
    """Raise INVALID_REQUEST if the change adds entries for which there is no room."""
    if len(after) <= max(ENTRIES_MAX, len(before)):
        return
    added = [entry for key, entry in after.items() if key not in before]
    if all(isinstance(each, Acl) and each.deny for each in added):
        most = ENTRIES_MAX + EXTRA_DENIALS_MAX
        if len(after) <= most or all(map(_shuts_out_a_user, added)):
            return
        advice = 'remove some, or deny a user ALL on "*"'
    else:
        most, advice = ENTRIES_MAX, "use roles and prefixes; denials can still be added"
    raise StreamlogError(
        Reason.INVALID_REQUEST,
        f"the cluster would have {len(after)} users, API keys, members of roles, ACLs and"
        f" quotas; at most {most} are allowed: {advice}",
    )


def _shuts_out_a_user(denial: AccessEntry) -> bool:
    """Return whether an ACL denies a stored user everything on one type of resource.

    Such denials need no limit of their own, because each user can have only one for each type.
    """
    user = _user_of(denial)
    is_total = isinstance(denial, Acl) and (denial.operation, denial.name) == (Operation.ALL, ANY)
    return is_total and user != ANY and not user.startswith(OIDC)


def _user_of(entry: AccessEntry) -> str:
    """Return the user that the entry refers to, or ANY if it refers to no single user."""
    match entry:
        case User():
            return entry.name
        case Acl():
            return entry.principal.removeprefix(USER) if entry.principal.startswith(USER) else ANY
        case _:
            return entry.user


def check_user(entries: Mapping[str, AccessEntry], name: str) -> None:
    """Raise UNKNOWN_ACCESS_ENTRY unless `name` is an existing user, an OpenID user or ANY."""
    if name != ANY and not name.startswith(OIDC):
        _check_exists(entries, User(name))


def _check_exists(entries: Mapping[str, AccessEntry], entry: AccessEntry) -> None:
    if entry.key not in entries:
        what = f'ACL "{entry}"' if isinstance(entry, Acl) else entry.key
        raise StreamlogError(
            Reason.UNKNOWN_ACCESS_ENTRY, f"there is no {what[:SHOWN_CHARACTERS_MAX]}"
        )


def _check_not_locked_out(entries: Mapping[str, AccessEntry], command: AlterAccess) -> None:
    """Raise INVALID_REQUEST if the caller could no longer change users and ACLs after the change."""
    policy, user = Policy(entries.values()), command.caller
    principals = policy.principals_of(user, command.caller_roles)
    exists = user in policy.users or user.startswith(OIDC)
    if not (exists and policy.decide(principals, Operation.ALTER, ResourceType.CLUSTER).allowed):
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"after this change {user} could not change users and ACLs any more: let another"
            " administrator make it, or force it",
        )
