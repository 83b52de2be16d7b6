"""Compares the objects of a RabbitMQ import with the cluster, and creates those that are missing.

An import never changes or deletes anything, so one that was interrupted can simply be repeated.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from streamlog.client import Admin, AuthenticationFailed, ClientError, PermissionDenied
from streamlog.model.access.entries import USER_PREFIX, AccessEntry, Acl, User
from streamlog.model.errors import Reason
from streamlog.tools.declarations import apply_in_stages, declaration_options_of, find_mismatches
from streamlog.tools.rabbitmq_import.permissions import NO_LOGIN_REMARK, ROUTING_KEYS_REMARK
from streamlog.tools.rabbitmq_import.plan import RabbitImportPlan, RabbitImportStep

ENTRIES_PER_CALL: Final = 1_000
_EXISTING_USER_REMARK: Final = (
    "These users already exist, and the imported ACLs are added to theirs. They keep their passwords."
    " If one has none yet, set it with 'streamlog user password USER --prompt'."
)
_LOSES_ACCESS_REMARK: Final = (
    "Warning: these denials apply to users who already exist, and override what they are allowed"
    " today. Avoid them with --no-users, or remove them with 'streamlog acl delete'."
)
_OWN_ACLS_REMARK: Final = (
    "The file restricts a user who has your name. These ACLs are left out, so that your own"
    " permissions stay as they are."
)
_IDENTITY_FIELDS: Final = {
    "virtual host": ("name",),
    "exchange": ("vhost", "name"),
    "queue": ("vhost", "name"),
    "binding": ("vhost", "source", "destination_kind", "destination", "key", "arguments"),
}


async def compare_with_cluster(admin: Admin, plan: RabbitImportPlan) -> None:
    """Compare an import plan with the cluster, and mark the steps that are already done or conflict."""
    exchanges = await admin.list_exchanges()
    vhosts = {exchange.vhost for exchange in exchanges}
    with suppress(PermissionDenied):  # A user may import into a virtual host of its own.
        vhosts = {vhost.name for vhost in await admin.list_virtual_hosts()}
    options_by_kind = {
        "virtual host": [{"name": name} for name in vhosts],
        "exchange": [declaration_options_of(exchange) for exchange in exchanges],
        "queue": [declaration_options_of(queue) for queue in await admin.list_messaging_queues()],
        "binding": [
            declaration_options_of(binding)
            for binding in await admin.list_bindings()
            if binding.source_kind == "exchange"
        ],
    }
    options_by_identity = {
        _identity_key(kind, options): options
        for kind, declarations in options_by_kind.items()
        for options in declarations
    }
    for step in plan.steps:
        if not step.entry and (
            existing_options := options_by_identity.get(_identity_key(step.kind, step.options))
        ):
            step.error = _describe_conflict(step, existing_options)
            step.state = "failed" if step.error else "existing"
    if any(step.entry for step in plan.steps):
        _skip_own_acls(plan, (await admin.who_am_i()).principal)
        _compare_users_and_acls(plan, await admin.describe_access())


def _skip_own_acls(plan: RabbitImportPlan, principal: str) -> None:
    """Skip all ACLs for the user who runs the import, if one of them would deny that user something.

    The allow ACLs are skipped too, because without the deny ACL they would grant too much.
    """
    own_acls_by_step = {
        step: step.entry
        for step in plan.steps
        if isinstance(step.entry, Acl) and step.entry.principal == principal
    }
    if any(acl.deny for acl in own_acls_by_step.values()):
        plan.steps = [step for step in plan.steps if step not in own_acls_by_step]
        for step in own_acls_by_step:
            plan.add_remark(_OWN_ACLS_REMARK, step.label)
        user_label_prefix = f"user {principal.removeprefix(USER_PREFIX)!r} "
        plan.retract_remarks(
            ROUTING_KEYS_REMARK,
            [
                subject
                for subject in plan.remarks[ROUTING_KEYS_REMARK]
                if subject.startswith(user_label_prefix)
            ],
        )


def _compare_users_and_acls(plan: RabbitImportPlan, entries: Sequence[AccessEntry]) -> None:
    """Mark the users and ACLs that exist already, and warn about changes to existing users."""
    existing_keys = {entry.key for entry in entries}
    names_by_principal = {
        USER_PREFIX + entry.name: entry.name for entry in entries if isinstance(entry, User)
    }
    plan.retract_remarks(
        NO_LOGIN_REMARK, [f"user {name!r}" for name in names_by_principal.values()]
    )
    for step in plan.steps:
        if step.entry and step.entry.key in existing_keys:
            step.state = "existing"
            if step.kind == "user":
                plan.add_remark(_EXISTING_USER_REMARK, step.label)
        elif (
            isinstance(step.entry, Acl)
            and step.entry.deny
            and step.entry.principal in names_by_principal
        ):
            plan.add_remark(_LOSES_ACCESS_REMARK, step.label)


def _identity_key(kind: str, fields: Mapping[str, Any]) -> str:
    return json.dumps([kind, *(fields[name] for name in _IDENTITY_FIELDS[kind])], sort_keys=True)


def _describe_conflict(step: RabbitImportStep, existing_options: Mapping[str, Any]) -> str:
    """Return how an existing definition differs from the step's, or "" if they are equivalent."""
    differences = [
        f"{name}={json.dumps(existing_value)} instead of {json.dumps(requested_value)}"
        for name, existing_value, requested_value in find_mismatches(
            step.kind, existing_options, step.options
        )
    ]
    return f"it exists with {', '.join(differences)}" if differences else ""


async def apply_import_plan(admin: Admin, plan: RabbitImportPlan) -> None:
    """Create the plan's new objects in the cluster, and record each refusal in its step.

    Raises ClientError if the cluster itself fails.
    """
    methods_by_kind: dict[str, Callable[..., Awaitable[bool]]] = {
        "virtual host": admin.create_virtual_host,
        "exchange": admin.declare_exchange,
        "queue": admin.declare_messaging_queue,
        "binding": admin.declare_binding,
    }
    new_steps = [step for step in plan.steps if step.state == "new"]
    steps_per_kind = [[step for step in new_steps if step.kind == kind] for kind in methods_by_kind]
    await apply_in_stages(
        steps_per_kind,
        lambda step: _attempt_steps([step], methods_by_kind[step.kind](**step.options)),
    )
    access_steps = [step for step in new_steps if step.entry]
    for batch_start in range(0, len(access_steps), ENTRIES_PER_CALL):
        step_batch = access_steps[batch_start : batch_start + ENTRIES_PER_CALL]
        await _attempt_steps(
            step_batch, admin.alter_access(put=[step.entry for step in step_batch if step.entry])
        )
        if step_batch[0].error:  # The remaining grants may depend on a denial in this batch.
            _record_outcome(access_steps[batch_start:], step_batch[0].error)
            return


async def _attempt_steps(steps: Sequence[RabbitImportStep], admin_call: Awaitable[object]) -> None:
    """Await the admin call that carries out these steps, and record its outcome in them.

    An error that would also fail every other step is raised instead.
    """
    try:
        await admin_call
    except ClientError as error:
        is_unsupported_version = error.reason == Reason.UNSUPPORTED_VERSION.name
        if (
            error.retriable
            or error.indefinite
            or is_unsupported_version
            or isinstance(error, AuthenticationFailed)
        ):
            raise
        _record_outcome(steps, error.message)
    else:
        _record_outcome(steps, "")


def _record_outcome(steps: Sequence[RabbitImportStep], error: str) -> None:
    for step in steps:
        step.state = "failed" if error else "created"
        step.error = error
