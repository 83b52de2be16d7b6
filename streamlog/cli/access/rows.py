"""Converts users, API keys, role members, ACLs and quotas into rows for tables and JSON."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final, TypeVar, assert_never

from streamlog.cli.output import Cell
from streamlog.model.access.entries import AccessEntry, Acl, ApiKey, Quota, RoleMember, User
from streamlog.model.settings.quantity import format_quantity

EntryT = TypeVar("EntryT")

ENTRY_KIND_NAMES: Final = {
    User: "user",
    ApiKey: "key",
    RoleMember: "role",
    Acl: "acl",
    Quota: "quota",
}
"""The name of each type of access entry in output, which is also the command that manages that type."""


def entries_of_type(entry_type: type[EntryT], entries: Iterable[AccessEntry]) -> list[EntryT]:
    """Return the access entries that are instances of `entry_type`, such as `User` or `Acl`."""
    return [entry for entry in entries if isinstance(entry, entry_type)]


def name_list_cell(names: list[str]) -> Cell:
    """Return a table cell that lists the names, or shows a dash if there are none."""
    return Cell(names, names or None)


def access_entry_row(entry: AccessEntry) -> dict[str, Any]:
    """Return the output row for a user, API key, role member, ACL or quota, without its secrets."""
    match entry:
        case User():
            return {"user": entry.name, "password": bool(entry.credentials)}
        case ApiKey():
            return {
                "key": entry.key_id,
                "user": entry.user,
                "expires_at_ms": entry.expires_at_ms or Cell(None, "never"),
                "description": entry.description,
                "shared_access": entry.shared_access,
            }
        case RoleMember():
            return {"role": entry.role, "user": entry.user}
        case Acl():
            return {
                "principal": entry.principal,
                "permission": "deny" if entry.deny else "allow",
                "operation": entry.operation.name,
                "resource": entry.resource_type.name.lower(),
                "name": entry.name,
                "match": "prefix" if entry.prefixed else "literal",
            }
        case Quota():
            rates = {name: _quota_rate_cell(name, rate) for name, rate in entry.rates.items()}
            return {"user": entry.user, **rates}
        case _:
            assert_never(entry)


def _quota_rate_cell(rate_name: str, rate: int) -> Cell:
    text = format_quantity(rate, "bytes" if "bytes" in rate_name else "")
    return Cell(rate, text if rate else "unlimited")
