"""Plans the changes of ACLs and quotas, which the cluster makes atomically in groups."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from functools import partial
from typing import Final

from streamlog.client import Admin
from streamlog.model.access.entries import ANY, OIDC_PREFIX, ROLE_PREFIX, USER_PREFIX, Acl, Quota
from streamlog.model.access.topic_filters import acl_warnings
from streamlog.model.settings.quantity import format_quantity
from streamlog.tools.cluster_file.changes import FieldChange, LayoutChange, PlanStep
from streamlog.tools.cluster_file.layout import ClusterLayout

ENTRIES_PER_CALL: Final = 1_000


def access_steps(
    admin: Admin,
    current_layout: ClusterLayout,
    desired_layout: ClusterLayout,
    removed_entries: Collection[Acl | Quota],
) -> Iterator[PlanStep]:
    """Yield the plan steps that add or change the file's ACLs and quotas, and delete the `removed_entries`.

    Deny ACLs are added first and deleted last. An interruption between two steps therefore never leaves
    an allow ACL without the deny ACL that limits it.
    """
    current_quotas_by_user = {
        entry.user: entry for entry in current_layout.access if isinstance(entry, Quota)
    }
    changes: dict[Acl | Quota, LayoutChange] = {}
    for entry in sorted(desired_layout.access, key=_is_denial, reverse=True):
        if entry in current_layout.access:
            continue
        line_number = desired_layout.access[entry]
        obstacle = _unknown_user_problem(entry, current_layout.users)
        if isinstance(entry, Acl):
            changes[entry] = LayoutChange(
                "create",
                "acl",
                str(entry),
                line_number,
                warnings=list(acl_warnings(entry)),
                obstacle=obstacle,
            )
        else:
            current_quota = current_quotas_by_user.get(entry.user)
            rate_changes = list(_quota_rate_differences(current_quota, entry))
            changes[entry] = LayoutChange(
                "alter" if current_quota else "create",
                "quota",
                entry.user,
                line_number,
                rate_changes,
                obstacle=obstacle,
            )
    for entry in sorted(removed_entries, key=_is_denial):
        if isinstance(entry, Acl):
            warnings = ["other ACLs may allow what this one denied"] if entry.deny else []
            changes[entry] = LayoutChange("delete", "acl", str(entry), warnings=warnings)
        else:
            changes[entry] = LayoutChange("delete", "quota", entry.user)
    entries = list(changes)
    for start in range(0, len(entries), ENTRIES_PER_CALL):
        step_entries = entries[start : start + ENTRIES_PER_CALL]
        alter_access = partial(
            admin.alter_access,
            put=[entry for entry in step_entries if entry in desired_layout.access],
            remove=[entry for entry in step_entries if entry not in desired_layout.access],
        )
        yield PlanStep(
            [changes[entry] for entry in step_entries],
            alter_access,
            partial(alter_access, validate_only=True),
        )


def _is_denial(entry: Acl | Quota) -> bool:
    return isinstance(entry, Acl) and entry.deny


def _unknown_user_problem(entry: Acl | Quota, users: Collection[str]) -> str:
    name = entry.user if isinstance(entry, Quota) else entry.principal.removeprefix(USER_PREFIX)
    if name in users or name == ANY or name.startswith((ROLE_PREFIX, OIDC_PREFIX)):
        return ""
    return f"there is no user {name!r} ('streamlog user create' adds one)"


def _quota_rate_differences(
    current_quota: Quota | None, desired_quota: Quota
) -> Iterator[FieldChange]:
    for name, rate in desired_quota.rates.items():
        current_rate = current_quota.rates[name] if current_quota else None
        if rate != (current_rate or 0):
            yield FieldChange(name, current_rate, rate, partial(_rate_text, name))


def _rate_text(name: str, rate: int) -> str:
    return format_quantity(rate, "bytes" if "bytes" in name else "") if rate else "unlimited"
