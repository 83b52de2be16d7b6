"""Applies the cluster's permissions, quotas and audit log to the users of the messaging core.

`MESSAGING_PERMISSIONS` in `streamlog.model.access.rules` names each permission by a verb and a kind of
resource.

The exchange `amq.topic` has permissions for each routing key, which are the ACLs on MQTT topics. A
message that comes to it by way of another exchange, a queue or a topic needs no ACL that allows its
key, because the route was set up with a permission for the whole exchange. Denials still apply.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

from replication.ports import IncomingCall
from streamlog.access.access import Access
from streamlog.access.owners import owner_of, why_owner_denied
from streamlog.access.permit import require_permission
from streamlog.cluster.metadata.checks import check_topic_name
from streamlog.cluster.view import ClusterView
from streamlog.messaging.catalog.router import passes_through_exchange, routing_keys_of
from streamlog.messaging.catalog.topology import Topology
from streamlog.model.access.entries import Operation, ResourceType, describe_resource
from streamlog.model.access.policy import AccessPolicy
from streamlog.model.access.rules import MESSAGING_PERMISSIONS, QuotaKind, RequiredPermission
from streamlog.model.access.topic_filters import acl_name_of_binding_key, acl_name_of_routing_key
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import check_not_internal
from streamlog.model.messaging import names
from streamlog.model.messaging.entries import (
    ENTRY_KINDS,
    EXCHANGE,
    QUEUE,
    TOPIC,
    CatalogBinding,
    CatalogEntry,
    CatalogQueue,
)
from streamlog.model.messaging.envelope import Envelope
from streamlog.queues.v1.owner_pb2 import Owner

NATIVE_QUEUE: Final = "native queue"
ROUTING_KEY: Final = "routing key"
BINDING_KEY: Final = "binding key"
KEY_PREFIX: Final = "start of routing keys"
"""The resource kind for all routing keys of `amq.topic` that start with a given prefix.

Like ROUTING_KEY and BINDING_KEY, it is passed as the `kind` of a permission check.
"""
CACHED_DECISIONS_MAX: Final = 100
"""The most permission checks whose results one connection caches."""
_UNAUDITED_FIELDS: Final = ("queue_id", "member", "session", "was_consumed", "owner", "owner_roles")


def required_permission(
    vhost: str, verb: str, resource_kind: str, name: str
) -> tuple[RequiredPermission, str]:
    """Return the permission that an action such as "send to" needs, and the resource's name in ACLs."""
    if resource_kind == KEY_PREFIX:
        permission, resource = required_permission(vhost, verb, ROUTING_KEY, name)
        return replace(permission, is_pattern=True), resource
    if resource_kind in (ROUTING_KEY, BINDING_KEY):
        to_acl_name = (
            acl_name_of_routing_key if resource_kind == ROUTING_KEY else acl_name_of_binding_key
        )
        return MESSAGING_PERMISSIONS[f"{verb} an MQTT topic"], to_acl_name(vhost, name)
    if resource_kind == EXCHANGE:
        return MESSAGING_PERMISSIONS[f"{verb} an {resource_kind}"], names.exchange_resource(
            vhost, name
        )
    resource = names.stored_name(vhost, name) if resource_kind == QUEUE else name
    return MESSAGING_PERMISSIONS[f"{verb} a {resource_kind}"], resource


def check_owner_permission(
    view: ClusterView,
    entry: CatalogQueue | CatalogBinding,
    verb: str,
    resource_kind: str,
    name: str,
) -> None:
    """Raise PERMISSION_DENIED unless the user who owns a queue or binding still has a permission.

    The permission is for the action `verb`, such as "send to", on the resource `resource_kind` and `name`.
    """
    owner = Owner(user=entry.owner, given_roles=entry.owner_roles)
    if not _needs_no_acl(entry.owner, resource_kind, name):
        permission, resource = required_permission(entry.vhost, verb, resource_kind, name)
        with _with_display_name(_display_name(resource_kind, name), permission, resource):
            _require_permission(view, owner, permission, resource)


def _display_name(resource_kind: str, name: str) -> str:
    return f"the queue {name!r}" if resource_kind == QUEUE else ""


@contextmanager
def _with_display_name(
    display_name: str, permission: RequiredPermission, resource: str
) -> Iterator[None]:
    """Rewrite a permission error raised in the block, so that it also has the name `display_name`.

    `display_name` is what the client calls the resource, which may differ from the resource's name in ACLs.
    """
    try:
        yield
    except StreamlogError as error:
        if not display_name:
            raise
        acl_description = describe_resource(permission.resource_type, resource)
        message = error.message.replace(
            acl_description, f"{display_name} (in ACLs, {acl_description})"
        )
        raise StreamlogError(error.reason, message, error.metadata) from None


def _needs_no_acl(user: str, resource_kind: str, name: str) -> bool:
    """Return whether a resource is a temporary queue, or the queue of the user's own subscription."""
    return resource_kind == QUEUE and name.startswith(
        (names.TEMPORARY_PREFIX, names.user_queue_name(user, ""))
    )


def binding_source_resource(exchange: str, key: str) -> tuple[str, str]:
    """Return the kind and the name of the resource that a binding's owner must be allowed to read."""
    return (BINDING_KEY, key) if exchange == names.TOPIC_EXCHANGE else (EXCHANGE, exchange)


def check_user_may_send_to_key(
    view: ClusterView, vhost: str, user: str, roles: Sequence[str], key: str
) -> None:
    """Raise PERMISSION_DENIED unless a user still exists and may send to a key of `amq.topic`."""
    _require_permission(
        view,
        Owner(user=user, given_roles=roles),
        *required_permission(vhost, "send to", ROUTING_KEY, key),
    )


def check_forwarded_keys_allowed(
    view: ClusterView,
    topology: Topology,
    queue: CatalogQueue,
    message: Envelope,
    start_exchange: str,
) -> None:
    """Raise PERMISSION_DENIED if forwarding a message would bypass an ACL that denies an MQTT topic.

    That is the case if the message passes through `amq.topic` with a routing key that is denied to the
    owner of the forwarding queue.
    """
    if queue.owner and view.policy.has_mqtt_deny_acls:
        principals = view.policy.principals_of(queue.owner, queue.owner_roles)
        denied_keys = _denied_keys(view.policy, principals, queue.vhost, message)
        if denied_keys and passes_through_exchange(
            topology, queue.vhost, message, start_exchange, names.TOPIC_EXCHANGE
        ):
            check_owner_permission(view, queue, "send to", ROUTING_KEY, denied_keys[0])


def _denied_keys(
    policy: AccessPolicy, principals: list[str], vhost: str, message: Envelope
) -> list[str]:
    resource_type = ResourceType.MQTT_TOPIC
    return [
        key
        for key in routing_keys_of(message)
        if (
            acl := policy.decide(
                principals, Operation.WRITE, resource_type, acl_name_of_routing_key(vhost, key)
            ).acl
        )
        if acl.deny and acl.resource_type is resource_type
    ]


def _require_permission(
    view: ClusterView, owner: Owner, permission: RequiredPermission, resource: str
) -> None:
    if denial_reason := why_owner_denied(
        view, owner, permission.operation, permission.resource_type, resource
    ):
        raise StreamlogError(Reason.PERMISSION_DENIED, denial_reason)


def check_bindable_topic(name: str) -> None:
    """Raise StreamlogError unless a topic of this name may be connected to an exchange."""
    check_topic_name(name)
    check_not_internal(name)
    if name.startswith(names.STORED_PREFIX):
        error_message = (
            f"the topic {name} may belong to a queue, so it cannot be connected to an exchange"
        )
        raise StreamlogError(Reason.RESOURCE_RESERVED, error_message)


def check_destination(view: ClusterView, binding: CatalogBinding) -> None:
    """Raise StreamlogError if a binding's destination is a topic that it may not write to.

    The topic must be one that can be bound, and the binding's owner must be allowed to send to it.
    """
    if binding.kind == TOPIC:
        check_bindable_topic(binding.destination)
        check_owner_permission(view, binding, "send to", TOPIC, binding.destination)


class AccessGuard:
    """Checks permissions and quotas, and writes audit events, for one caller in one virtual host.

    A caller without a login may do anything.
    """

    def __init__(self, call: IncomingCall, vhost: str, view: ClusterView, access: Access) -> None:
        self.call = call
        self._vhost = vhost
        self._view = view
        self._quotas = access.quotas
        self._audit = access.audit
        owner = owner_of(call) or Owner()
        self.user = owner.user
        self.roles = tuple(owner.given_roles)
        self._cached_policy_token: object = None
        self._allowed_cache: set[tuple[str, str, str]] = set()
        self._can_use_all_keys_by_verb: dict[str, bool] = {}

    def check(self, verb: str, resource_kind: str, name: str, display_name: str = "") -> None:
        """Raise PERMISSION_DENIED unless the caller may do `verb`, such as "send to", with a resource.

        A denial is written to the audit log. `display_name` describes the resource in the error, if the
        client has another name for it.
        """
        if not self.user:
            return
        if (
            self._cached_policy_token is not self._view.policy.identity_for_caches
            or len(self._allowed_cache) > CACHED_DECISIONS_MAX
        ):
            self._reset_cache()
        if (verb, resource_kind, name) not in self._allowed_cache:
            if verb == "declare" or not _needs_no_acl(self.user, resource_kind, name):
                permission, resource = required_permission(self._vhost, verb, resource_kind, name)
                with _with_display_name(
                    display_name or _display_name(resource_kind, name), permission, resource
                ):
                    require_permission(self.call, permission, resource)
            self._allowed_cache.add((verb, resource_kind, name))

    def check_key(self, verb: str, key: str) -> None:
        """Check that the caller may "send to" or "take from" a routing key of `amq.topic`."""
        if not self.user:
            return
        if self._cached_policy_token is not self._view.policy.identity_for_caches:
            self._reset_cache()
        if verb not in self._can_use_all_keys_by_verb:
            self._can_use_all_keys_by_verb[verb] = self.is_allowed(verb, BINDING_KEY, "#")
        if not self._can_use_all_keys_by_verb[verb]:
            self.check(verb, ROUTING_KEY, key)

    def check_binding_key(self, pattern: str) -> None:
        """Check that the caller may take every message that a binding key of `amq.topic` matches."""
        self.check("take from", BINDING_KEY, pattern)

    def check_message(self, topology: Topology, message: Envelope) -> None:
        """Check that the caller may publish a message to its exchange, with each of its keys."""
        if not self.user:
            return
        if (start_exchange := message.exchange) == names.TOPIC_EXCHANGE:
            for key in routing_keys_of(message) if message.headers else (message.routing_key,):
                self.check_key("send to", key)
            return
        self.check("send to", EXCHANGE, start_exchange)
        if (policy := self._view.policy).has_mqtt_deny_acls:
            principals = policy.principals_of(self.user, self.roles)
            denied_keys = _denied_keys(policy, principals, self._vhost, message)
            if denied_keys and passes_through_exchange(
                topology, self._vhost, message, start_exchange, names.TOPIC_EXCHANGE
            ):
                self.check_key("send to", denied_keys[0])

    def is_allowed(self, verb: str, resource_kind: str, name: str) -> bool:
        """Return whether the caller may do `verb`, such as "send to", with a resource.

        Unlike `check`, this does not write a denial to the audit log.
        """
        (permission, resource), policy = (
            required_permission(self._vhost, verb, resource_kind, name),
            self._view.policy,
        )
        principals = policy.principals_of(self.user, self.roles)
        decision = policy.decide(
            principals,
            permission.operation,
            permission.resource_type,
            resource,
            prefixed=permission.is_pattern,
        )
        return decision.allowed or not self.user

    def _reset_cache(self) -> None:
        self._cached_policy_token = self._view.policy.identity_for_caches
        self._allowed_cache = set()
        self._can_use_all_keys_by_verb = {}

    def is_within_quota(self, quota_kind: QuotaKind) -> bool:
        """Return whether the caller is within this quota, and so may continue without waiting."""
        return not self.user or self._quotas.try_take(self.user, quota_kind, 0)

    async def wait_for_quota(self, quota_kind: QuotaKind, amount: int = 0) -> None:
        """Wait until the caller is within a quota, and then charge an amount to it."""
        if self.user:
            await self._quotas.take(self.user, quota_kind, amount)

    def charge_quota(self, quota_kind: QuotaKind, amount: int) -> None:
        """Charge an amount to a quota without waiting. The caller's later requests wait instead."""
        if self.user:
            self._quotas.charge(self.user, quota_kind, amount)

    def record_change(self, verb: str, entry: CatalogEntry, outcome: str = "OK") -> None:
        """Charge a change of the catalog to the caller's quota, and write it to the audit log.

        The audited method is named after the verb and the kind of entry, such as DeclareQueue.
        """
        self.charge_quota(QuotaKind.CHANGE, 1)
        audit_fields = {
            name: value
            for name, value in entry._asdict().items()
            if value and name not in _UNAUDITED_FIELDS
        }
        self.audit(f"{verb}{ENTRY_KINDS[type(entry)].name.title()}", audit_fields, outcome)

    def audit(self, method: str, fields: Mapping[str, object], outcome: str) -> None:
        """Write a change to the audit log, as a call of `method` in the caller's protocol."""
        method = f"{self.call.method.rpartition('/')[0]}/{method}"
        self._audit.record_change(replace(self.call, method=method), fields, outcome)
