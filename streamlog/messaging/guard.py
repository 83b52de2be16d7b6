"""Applies the cluster's permissions, quotas and audit log to the users of the messaging core.

`MESSAGING_RIGHTS` in `streamlog.model.access.rules` names each use by a verb and a kind of thing.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from replication.ports import Call
from streamlog.access.access import Access
from streamlog.access.owners import lacking, owner_of
from streamlog.access.permit import require
from streamlog.cluster.metadata.checks import check_topic_name
from streamlog.cluster.view import ClusterView
from streamlog.model.access.policy import Policy
from streamlog.model.access.rules import MESSAGING_RIGHTS, Right, Usage
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import check_not_internal
from streamlog.model.messaging import names
from streamlog.model.messaging.entries import EXCHANGE, KINDS, QUEUE, Binding, Entry, Queue
from streamlog.queues.v1.owner_pb2 import Owner

NATIVE_QUEUE: Final = "native queue"
ALLOWED_MAX: Final = 100
"""The most decisions that one connection caches."""
_INTERNAL_FIELDS: Final = ("queue_id", "member", "session", "was_consumed", "owner", "owner_roles")


def needed(vhost: str, verb: str, kind: str, name: str) -> tuple[Right, str]:
    """Return the permission that a use needs, and the name that ACLs have for the thing."""
    if kind == EXCHANGE:
        return MESSAGING_RIGHTS[f"{verb} an {kind}"], names.exchange_resource(vhost, name)
    resource = names.stored_name(vhost, name) if kind == QUEUE else name
    return MESSAGING_RIGHTS[f"{verb} a {kind}"], resource


def check_owner(view: ClusterView, entry: Queue | Binding, verb: str, kind: str, name: str) -> None:
    """Raise PERMISSION_DENIED unless an entry's owner may still do this."""
    right, resource = needed(entry.vhost, verb, kind, name)
    owner = Owner(user=entry.owner, given_roles=entry.owner_roles)
    if why := lacking(view, owner, right.operation, right.resource_type, resource):
        raise StreamlogError(Reason.PERMISSION_DENIED, why)


def check_topic(name: str) -> None:
    """Raise StreamlogError unless a topic of this name may be connected to an exchange."""
    check_topic_name(name)
    check_not_internal(name)
    if name.startswith(names.STORED_PREFIX):
        why = f"the topic {name} may belong to a queue, so it cannot be connected to an exchange"
        raise StreamlogError(Reason.RESOURCE_RESERVED, why)


class Guard:
    """Watches over one caller in one virtual host. A caller without a login may do anything."""

    def __init__(self, call: Call, vhost: str, view: ClusterView, access: Access) -> None:
        self.call, self._vhost, self._view = call, vhost, view
        self._quotas, self._audit = access.quotas, access.audit
        owner = owner_of(call) or Owner()
        self.user, self.roles = owner.user, tuple(owner.given_roles)
        self._policy: Policy | None = None
        self._allowed: set[tuple[str, str, str]] = set()

    def check(self, verb: str, kind: str, name: str) -> None:
        """Raise PERMISSION_DENIED, and audit that, unless the caller may do this."""
        if not self.user:
            return
        if self._policy is not self._view.policy or len(self._allowed) > ALLOWED_MAX:
            self._policy, self._allowed = self._view.policy, set()
        if (verb, kind, name) not in self._allowed:
            require(self.call, *needed(self._vhost, verb, kind, name))
            self._allowed.add((verb, kind, name))

    def is_within(self, usage: Usage) -> bool:
        """Return whether the caller need not wait for this quota."""
        return not self.user or self._quotas.take_now(self.user, usage, 0)

    async def wait(self, usage: Usage, amount: int = 0) -> None:
        """Wait until the caller is within this quota, and count an amount."""
        if self.user:
            await self._quotas.take(self.user, usage, amount)

    def charge(self, usage: Usage, amount: int) -> None:
        """Count an amount, for which the caller's later requests wait."""
        if self.user:
            self._quotas.charge(self.user, usage, amount)

    def changed(self, verb: str, entry: Entry, outcome: str = "OK") -> None:
        """Count a change, and write it to the audit log under a method such as DeclareQueue."""
        self.charge(Usage.CHANGE, 1)
        method = f"{self.call.method.rpartition('/')[0]}/{verb}{KINDS[type(entry)][0].title()}"
        fields = {k: v for k, v in entry._asdict().items() if v and k not in _INTERNAL_FIELDS}
        self._audit.change(replace(self.call, method=method), fields, outcome)
