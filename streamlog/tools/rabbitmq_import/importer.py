"""Compares a plan with the cluster, and creates what is missing.

An import never changes or deletes anything, so one that was interrupted can simply be repeated.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from streamlog.client import Admin, AuthenticationFailed, ClientError, PermissionDenied
from streamlog.model.access.entries import USER, AccessEntry, Acl, User
from streamlog.model.errors import Reason
from streamlog.tools.declarations import apply_in_stages, find_mismatches, options_of
from streamlog.tools.rabbitmq_import.permissions import NO_LOGIN, ROUTING_KEYS
from streamlog.tools.rabbitmq_import.plan import Plan, Step

ENTRIES_AT_ONCE: Final = 1_000
_SAME_USER: Final = (
    "These users already exist, and the imported ACLs are added to theirs. They keep their passwords."
    " If one has none yet, set it with 'streamlog user password USER --prompt'."
)
_LOSES_ACCESS: Final = (
    "Warning: these denials apply to users who already exist, and override what they are allowed"
    " today. Avoid them with --no-users, or remove them with 'streamlog acl delete'."
)
_OWN_ACLS: Final = (
    "The file restricts a user who has your name. These ACLs are left out, so that your own"
    " permissions stay as they are."
)
_IDENTITY: Final = {
    "virtual host": ("name",),
    "exchange": ("vhost", "name"),
    "queue": ("vhost", "name"),
    "binding": ("vhost", "source", "destination_kind", "destination", "key", "arguments"),
}


async def compare(admin: Admin, plan: Plan) -> None:
    """Mark the steps that are done already, and those that conflict with an existing definition."""
    exchanges = await admin.list_exchanges()
    vhosts = {each.vhost for each in exchanges}
    with suppress(PermissionDenied):  # A user may import into a virtual host of its own.
        vhosts = {each.name for each in await admin.list_virtual_hosts()}
    listed = {
        "virtual host": [{"name": name} for name in vhosts],
        "exchange": [options_of(each) for each in exchanges],
        "queue": [options_of(each) for each in await admin.list_messaging_queues()],
        "binding": [
            options_of(e) for e in await admin.list_bindings() if e.source_kind == "exchange"
        ],
    }
    existing = {_identity(kind, each): each for kind, found in listed.items() for each in found}
    for step in plan.steps:
        if not step.entry and (known := existing.get(_identity(step.kind, step.options))):
            step.error = _conflict(step, known)
            step.state = "failed" if step.error else "existing"
    if any(step.entry for step in plan.steps):
        _spare_importer(plan, (await admin.who_am_i()).principal)
        _compare_access(plan, await admin.describe_access())


def _spare_importer(plan: Plan, principal: str) -> None:
    """Leave out all ACLs of the importing user if one of them is a denial.

    Without the denial, the other ACLs would grant too much.
    """
    own = {
        e: e.entry
        for e in plan.steps
        if isinstance(e.entry, Acl) and e.entry.principal == principal
    }
    if any(each.deny for each in own.values()):
        plan.steps = [step for step in plan.steps if step not in own]
        for step in own:
            plan.remark(_OWN_ACLS, step.label)
        label = f"user {principal.removeprefix(USER)!r} "
        plan.retract(ROUTING_KEYS, [e for e in plan.remarks[ROUTING_KEYS] if e.startswith(label)])


def _compare_access(plan: Plan, entries: Sequence[AccessEntry]) -> None:
    """Mark the users and ACLs that exist already, and warn about changes to existing users."""
    keys = {each.key for each in entries}
    users = {USER + each.name: each.name for each in entries if isinstance(each, User)}
    plan.retract(NO_LOGIN, [f"user {name!r}" for name in users.values()])
    for step in plan.steps:
        if step.entry and step.entry.key in keys:
            step.state = "existing"
            if step.kind == "user":
                plan.remark(_SAME_USER, step.label)
        elif isinstance(step.entry, Acl) and step.entry.deny and step.entry.principal in users:
            plan.remark(_LOSES_ACCESS, step.label)


def _identity(kind: str, fields: Mapping[str, Any]) -> str:
    return json.dumps([kind, *(fields[name] for name in _IDENTITY[kind])], sort_keys=True)


def _conflict(step: Step, known: Mapping[str, Any]) -> str:
    """Return how an existing definition differs from the step's, or "" if they are equivalent."""
    differences = [
        f"{name}={json.dumps(existing)} instead of {json.dumps(wanted)}"
        for name, existing, wanted in find_mismatches(step.kind, known, step.options)
    ]
    return f"it exists with {', '.join(differences)}" if differences else ""


async def carry_out(admin: Admin, plan: Plan) -> None:
    """Create the new things, and note each refusal. Raises ClientError if the cluster fails."""
    methods: dict[str, Callable[..., Awaitable[bool]]] = {
        "virtual host": admin.create_virtual_host,
        "exchange": admin.declare_exchange,
        "queue": admin.declare_messaging_queue,
        "binding": admin.declare_binding,
    }
    new = [step for step in plan.steps if step.state == "new"]
    stages = [[step for step in new if step.kind == kind] for kind in methods]
    await apply_in_stages(stages, lambda step: _attempt([step], methods[step.kind](**step.options)))
    access = [step for step in new if step.entry]
    for first in range(0, len(access), ENTRIES_AT_ONCE):
        batch = access[first : first + ENTRIES_AT_ONCE]
        await _attempt(batch, admin.alter_access(put=[e.entry for e in batch if e.entry]))
        if batch[0].error:  # The remaining grants may depend on a denial in this batch.
            _finish(access[first:], batch[0].error)
            return


async def _attempt(steps: Sequence[Step], call: Awaitable[object]) -> None:
    """Await the call for some steps, and record its outcome. Raises errors that affect all steps."""
    try:
        await call
    except ClientError as error:
        is_old = error.reason == Reason.UNSUPPORTED_VERSION.name
        if error.retriable or error.indefinite or is_old or isinstance(error, AuthenticationFailed):
            raise
        _finish(steps, error.message)
    else:
        _finish(steps, "")


def _finish(steps: Sequence[Step], error: str) -> None:
    for step in steps:
        step.state, step.error = "failed" if error else "created", error
