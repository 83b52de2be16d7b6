"""Authorizes one call by applying its method's rule to the resources that the call names.

Invariant: a cached decision is used only with the policy that produced it.
Invariant: a refusal does not reveal whether a name exists, or which name an id has.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from google.protobuf.message import Message

from consumer_groups.errors import GroupError
from consumer_groups.patterns import literal_prefixes
from replication.errors import invariant
from replication.ports import IncomingCall, Permit
from streamlog.access.audit import AccessAudit
from streamlog.access.authenticator import AuthenticatedUser
from streamlog.access.quotas import Quotas
from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import ANY, USER_PREFIX, ResourceType, describe_resource
from streamlog.model.access.rules import AccessRule, QuotaKind, RequiredPermission
from streamlog.model.access.topic_filters import routing_key_hint
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.redaction import redact_and_truncate

CACHED_RESOURCES_MAX: Final = 10_000
"""The most resources for which one call caches the decision that the ACLs allow access."""
NAME_CHARACTERS_MAX: Final = 255


class UserPermit(Permit):
    """Checks one call of a logged-in user against the ACLs.

    Each denial is written to the audit log, and raised as StreamlogError.
    """

    def __init__(
        self,
        call: IncomingCall,
        identity: AuthenticatedUser,
        rule: AccessRule,
        view: ClusterView,
        audit: AccessAudit,
        quotas: Quotas,
    ) -> None:
        self.identity = identity
        self.method = call.method
        self._call = call
        self._rule = rule
        self._view = view
        self._audit = audit
        self._quotas = quotas
        self._cached_policy_token: object = None
        self._principals: list[str] = []
        self._allowed_resources: set[str | int] = set()
        self._checked_resources_by_permission: dict[RequiredPermission, list[str | int]] = {}
        """The resources on which each permission was last checked for this call.

        They are checked again when the ACLs change, and a stream ends if its user has lost the permission.
        """
        self._on_policy_changed: Callable[[], None] | None = None

    def allows(self, resource: str | int) -> bool:
        if (
            self._cached_policy_token is self._view.policy.identity_for_caches
            and resource in self._allowed_resources
        ):
            return True
        name = self._name_of(resource)
        if name is None or not self._has_permission(self._per_resource_permission, name):
            return False
        if len(self._allowed_resources) < CACHED_RESOURCES_MAX and len(name) <= NAME_CHARACTERS_MAX:
            self._allowed_resources.add(resource)
        return True

    def require(self, resource: str | int) -> None:
        if not self.allows(resource):
            raise self._audit_and_build_denial(self._per_resource_permission, resource)

    def watch(self, changed: Callable[[], None]) -> None:
        self._on_policy_changed = changed

    def take_turn_now(self) -> bool:
        user = self.identity.user
        take_now = self._quotas.try_take
        return take_now(user, QuotaKind.FETCH, 0) and take_now(user, QuotaKind.CALL, 1)

    async def take_turn(self) -> None:
        await self._quotas.take(self.identity.user, QuotaKind.CALL, 1)
        await self._quotas.take(self.identity.user, QuotaKind.FETCH, 0)

    def check_request(self, request: object) -> None:
        """Raise PERMISSION_DENIED unless the user may use every resource that the request names.

        The method's `AccessRule` says which fields name resources, and which permission each needs.
        """
        for permission in self._rule.permissions:
            if resources := _resources_needing_permission(permission, request):
                self.check(permission, resources)
                self._checked_resources_by_permission[permission] = resources

    def recheck_permissions(self) -> None:
        """Repeat the call's permission checks with the current ACLs, and raise if one now fails."""
        for permission, resources in self._checked_resources_by_permission.items():
            self.check(permission, resources)
        if self._on_policy_changed is not None:
            self._on_policy_changed()

    def audit_denial(self, denial: StreamlogError) -> None:
        """Write a denial to this node's audit log, after another node refused the forwarded call."""
        principal = USER_PREFIX + self.identity.user
        reason = denial.message.removeprefix(f"{principal} ")
        self._audit.record_refusal("access_denied", self._call, principal, reason)

    @property
    def _per_resource_permission(self) -> RequiredPermission:
        invariant(
            self._rule.per_entry_permission is not None,
            "no rule for entries",
            method=self._call.method,
        )
        assert self._rule.per_entry_permission is not None
        return self._rule.per_entry_permission

    def check(self, permission: RequiredPermission, resources: Iterable[str | int]) -> None:
        """Raise PERMISSION_DENIED unless the user has the permission on each of the resources."""
        state = self._view.state
        for resource in resources:
            if (name := self._name_of(resource)) is not None:
                if not self._has_permission(permission, name):
                    raise self._audit_and_build_denial(permission, resource)
            elif state is None or int(resource) >= state.next_topic_id:
                # The handler might learn the id a moment later. It reports deleted ids itself.
                raise StreamlogError(
                    Reason.METADATA_UNAVAILABLE,
                    f"this node knows no topic with the id {resource} yet",
                    retry_after_ms=200,
                )

    def _name_of(self, resource: str | int) -> str | None:
        if isinstance(resource, str):
            return resource
        topic = self._view.topic_by_id(resource)
        return None if topic is None else topic.name

    def _has_permission(self, permission: RequiredPermission, name: str) -> bool:
        policy = self._view.policy
        if policy.identity_for_caches is not self._cached_policy_token:
            self._cached_policy_token = policy.identity_for_caches
            self._allowed_resources = set()
            self._principals = policy.principals_of(self.identity.user, self.identity.given_roles)
        return policy.decide(
            self._principals,
            permission.operation,
            permission.resource_type,
            name,
            prefixed=permission.is_pattern,
        ).allowed

    def _audit_and_build_denial(
        self, permission: RequiredPermission, resource: str | int
    ) -> StreamlogError:
        if (name := self._name_of(resource)) is None:
            return StreamlogError(Reason.UNKNOWN_TOPIC, f"no topic has the id {resource}")
        name = redact_and_truncate(name, NAME_CHARACTERS_MAX)
        principal = USER_PREFIX + self.identity.user
        resource_text = describe_resource(
            permission.resource_type, name, prefixed=permission.is_pattern
        )
        denial_text = f"may not {permission.operation.name}"
        self._audit.record_refusal(
            "access_denied", self._call, principal, f"{denial_text} {resource_text}"
        )
        if isinstance(resource, int):
            name = ""
            resource_text = f"the topic with the id {resource}"
        elif permission.resource_type is ResourceType.MQTT_TOPIC:
            resource_text += routing_key_hint(name)
        if action := self._rule.queue_action:
            denial_text = f"may not {action} this queue; ask for {permission.operation.name} on"
            if permission.resource_type is ResourceType.GROUP:
                resource_text += ", because a queue uses the ACLs of the group with its name"
        pattern_note = ", which its pattern may match" if permission.is_pattern else ""
        return StreamlogError(
            Reason.PERMISSION_DENIED,
            f"{principal} {denial_text} {resource_text}{pattern_note}",
            {
                "principal": principal,
                "operation": permission.operation.name,
                "resource_type": permission.resource_type.name,
                "name": name,
            },
        )


def require_permission(call: IncomingCall, permission: RequiredPermission, name: str) -> None:
    """Raise PERMISSION_DENIED unless the caller has `permission` on the resource `name`.

    Handlers call this for permissions that only some requests need, which their access rule cannot list.
    """
    if isinstance(call.permit, UserPermit):
        call.permit.check(permission, (name,))


def _resources_needing_permission(
    permission: RequiredPermission, request: object
) -> list[str | int]:
    """Return the distinct resource names or topic ids in a request on which `permission` must be checked."""
    if not permission.field:
        return [ANY]
    field_values: list[Any] = [request]
    field_path, _, map_key = permission.field.removesuffix("]").partition("[")
    for field_name in field_path.split("."):
        field_values = [
            value for message in field_values for value in _field_values(message, field_name)
        ]
    if map_key:
        field_values = [map_field[map_key] for map_field in field_values if map_field.get(map_key)]
    if permission.is_pattern:
        try:
            field_values = [
                prefix
                for pattern in field_values
                if pattern
                for prefix in literal_prefixes(pattern)
            ]
        except GroupError:
            return []  # The handler refuses it, and says why.
    return list(dict.fromkeys(field_values))


def _field_values(message: Any, name: str) -> Iterable[Any]:
    if (value := getattr(message, name)) is None:  # Kafka's null is checked as an empty name.
        value = ""
    if isinstance(value, Message):
        return (value,) if message.HasField(name) else ()
    return (value,) if isinstance(value, str | int | Mapping) else value
