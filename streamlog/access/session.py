"""Controls the access of a connection that logs in once for many calls, as Kafka clients do.

The table in `streamlog.access.control` applies here too.

Invariant: a session's user never changes, and its login is verified again for every call.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from replication.ports import IncomingCall, Principal, PrincipalKind
from streamlog.access.audit import AccessAudit
from streamlog.access.authenticator import AuthenticatedUser, Authenticator, has_credentials
from streamlog.access.permit import UserPermit
from streamlog.access.quotas import Quotas, UserQuotas
from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import USER_PREFIX
from streamlog.model.access.rules import AccessRule


class LoginSession:
    """Remembers the user of a connection that logs in once, as Kafka and AMQP connections do.

    Failed logins and denials are written to the audit log, and raised as StreamlogError.
    """

    def __init__(
        self,
        authentication: str,
        view: ClusterView,
        authenticator: Authenticator,
        quotas: Quotas,
        audit: AccessAudit,
        connection: IncomingCall,
    ) -> None:
        self._view = view
        self._authenticator = authenticator
        self._quotas = quotas
        self._audit = audit
        self._connection = connection
        self._is_authentication_on = authentication != "off"
        self._is_login_required = authentication == "required"
        self._identity: AuthenticatedUser | None = None
        self._call_by_method: dict[str, IncomingCall] = {}
        """The latest `IncomingCall` of each method. It is reused because its permit caches ACL decisions."""

    @property
    def must_log_in(self) -> bool:
        """Whether authentication is required and the connection has no login or certificate."""
        return (
            self._is_login_required and not self._identity and not has_credentials(self._connection)
        )

    @property
    def user(self) -> str:
        """The name of the connection's user, or "" while it has none."""
        return self._identity.user if self._identity else ""

    def record_login(self, call: IncomingCall, identity: AuthenticatedUser) -> None:
        """Set the connection's user after a login or a reauthentication. The user must never change.

        A client certificate determines the user only if a request arrives before any such login.
        """
        if self._identity is not None and self._identity.user != identity.user:
            reason = f"the connection already belongs to {self._identity.user}"
            raise self._authenticator.audit_and_build_login_error(call, reason, identity.user)
        if self._is_authentication_on:
            self._identity = identity
            self._call_by_method = {}

    async def authenticate_if_needed(self, method: str) -> None:
        """Authenticate the connection by its client certificate, if it has not logged in otherwise.

        Call this before reading a request. It raises if a login is required and there is no certificate.
        """
        may_have_user = self._is_login_required or (
            self._is_authentication_on and has_credentials(self._connection)
        )
        if self._identity is None and may_have_user:
            call = replace(self._connection, method=method)
            self.record_login(call, await self._authenticator.identify(call))

    def verify(self) -> None:
        """Raise StreamlogError if the login has expired or been revoked."""
        if self._identity is not None:
            self._authenticator.verify(self._connection, self._identity)

    @property
    def has_quota(self) -> bool:
        """Whether the connection has a user who currently has a quota."""
        return self._identity is not None and self._quotas.has_quota(self._identity.user)

    def quotas(self) -> UserQuotas:
        """Return the quotas of the connection's user, who must have logged in."""
        assert self._identity is not None
        return UserQuotas(self._quotas, self._identity.user)

    def audit_change(self, call: IncomingCall, request: Mapping[str, object], outcome: str) -> None:
        """Write an administrative change to the audit log, for a handler that bypasses the gRPC API.

        Changes that go through the gRPC API are audited there.
        """
        self._audit.record_change(call, request, outcome)

    def audit_refusal(self, event: str, method: str, reason: str) -> None:
        """Audit a denial that the protocol itself decided, such as an expired Service Bus signature."""
        call = replace(self._connection, method=method)
        self._audit.record_refusal(event, call, self.user and USER_PREFIX + self.user, reason)

    def call_for_method(self, method: str, rule: AccessRule, client_id: str) -> IncomingCall:
        """Return the `IncomingCall` to pass to a request's handler, with the user and its permissions."""
        call = self._call_by_method.get(method)
        if call is None or call.client_id != client_id:
            call = replace(self._connection, method=method, client_id=client_id)
            if (identity := self._identity) is not None:
                permit = UserPermit(call, identity, rule, self._view, self._audit, self._quotas)
                principal = Principal(PrincipalKind.USER, identity.user)
                call = replace(call, principal=principal, permit=permit)
            self._call_by_method[method] = call
        return call
