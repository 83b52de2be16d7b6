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
    admin: Admin, present: ClusterLayout, wanted: ClusterLayout, removed: Collection[Acl | Quota]
) -> Iterator[PlanStep]:
    """Yield the plan steps that add or change the file's ACLs and quotas, and delete the `removed` ones.

    Deny ACLs are added first and deleted last. An interruption between two steps therefore never leaves
    an allow ACL without the deny ACL that limits it.
    """
    quotas = {each.user: each for each in present.access if isinstance(each, Quota)}
    changes: dict[Acl | Quota, LayoutChange] = {}
    for entry in sorted(wanted.access, key=_is_denial, reverse=True):
        if entry in present.access:
            continue
        line = wanted.access[entry]
        obstacle = _unknown_user_problem(entry, present.users)
        if isinstance(entry, Acl):
            changes[entry] = LayoutChange(
                "create",
                "acl",
                str(entry),
                line,
                warnings=list(acl_warnings(entry)),
                obstacle=obstacle,
            )
        else:
            old = quotas.get(entry.user)
            rates = list(_quota_rate_differences(old, entry))
            changes[entry] = LayoutChange(
                "alter" if old else "create", "quota", entry.user, line, rates, obstacle=obstacle
            )
    for entry in sorted(removed, key=_is_denial):
        if isinstance(entry, Acl):
            warnings = ["other ACLs may allow what this one denied"] if entry.deny else []
            changes[entry] = LayoutChange("delete", "acl", str(entry), warnings=warnings)
        else:
            changes[entry] = LayoutChange("delete", "quota", entry.user)
    entries = list(changes)
    for start in range(0, len(entries), ENTRIES_PER_CALL):
        part = entries[start : start + ENTRIES_PER_CALL]
        call = partial(
            admin.alter_access,
            put=[each for each in part if each in wanted.access],
            remove=[each for each in part if each not in wanted.access],
        )
        yield PlanStep([changes[each] for each in part], call, partial(call, validate_only=True))


def _is_denial(entry: Acl | Quota) -> bool:
    return isinstance(entry, Acl) and entry.deny


def _unknown_user_problem(entry: Acl | Quota, users: Collection[str]) -> str:
    name = entry.user if isinstance(entry, Quota) else entry.principal.removeprefix(USER_PREFIX)
    if name in users or name == ANY or name.startswith((ROLE_PREFIX, OIDC_PREFIX)):
        return ""
    return f"there is no user {name!r} ('streamlog user create' adds one)"


def _quota_rate_differences(before: Quota | None, after: Quota) -> Iterator[FieldChange]:
    for name, rate in after.rates.items():
        old = before.rates[name] if before else None
        if rate != (old or 0):
            yield FieldChange(name, old, rate, partial(_rate_text, name))


def _rate_text(name: str, rate: int) -> str:
    return format_quantity(rate, "bytes" if "bytes" in name else "") if rate else "unlimited"
