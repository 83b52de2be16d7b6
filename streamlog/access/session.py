"""Controls the access of a connection that logs in once for many calls, as Kafka clients do.

The table in `streamlog.access.control` applies here too.

Invariant: a session's user never changes, and its login is verified again for every call.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from replication.ports import Call, Principal, PrincipalKind
from streamlog.access.audit import Audit
from streamlog.access.authenticator import Authenticator, Identity, has_credentials
from streamlog.access.permit import UserPermit
from streamlog.access.quotas import Quotas, UserQuotas
from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import USER
from streamlog.model.access.rules import Rule


class Session:
    """The login state of one connection. Refusals are audited and raised as StreamlogError."""

    def __init__(
        self,
        authentication: str,
        view: ClusterView,
        authenticator: Authenticator,
        quotas: Quotas,
        audit: Audit,
        connection: Call,
    ) -> None:
        self._view, self._authenticator = view, authenticator
        self._quotas, self._audit, self._connection = quotas, audit, connection
        self._is_on, self._is_required = authentication != "off", authentication == "required"
        self._identity: Identity | None = None
        self._calls: dict[str, Call] = {}
        """The last call of each method, which is reused because its permit caches decisions."""

    @property
    def must_log_in(self) -> bool:
        """Whether authentication is required and the connection has no login or certificate."""
        return self._is_required and not self._identity and not has_credentials(self._connection)

    @property
    def user(self) -> str:
        """The name of the connection's user, or "" while it has none."""
        return self._identity.user if self._identity else ""

    def logged_in(self, call: Call, identity: Identity) -> None:
        """Record a login or a reauthentication. A login overrides a certificate not yet used."""
        if self._identity is not None and self._identity.user != identity.user:
            why = f"the connection already belongs to {self._identity.user}"
            raise self._authenticator.refusal(call, why, identity.user)
        if self._is_on:
            self._identity, self._calls = identity, {}

    async def admit(self, method: str) -> None:
        """Authenticate by certificate if there was no login. Call this before reading a request."""
        may_have_user = self._is_required or (self._is_on and has_credentials(self._connection))
        if self._identity is None and may_have_user:
            call = replace(self._connection, method=method)
            self.logged_in(call, await self._authenticator.identify(call))

    def verify(self) -> None:
        """Raise StreamlogError if the login has expired or been revoked."""
        if self._identity is not None:
            self._authenticator.verify(self._connection, self._identity)

    @property
    def has_quota(self) -> bool:
        """Whether the connection has a user who currently has a quota."""
        return self._identity is not None and self._quotas.apply_to(self._identity.user)

    def quotas(self) -> UserQuotas:
        """Return the quotas of the connection's user, who must have logged in."""
        assert self._identity is not None
        return UserQuotas(self._quotas, self._identity.user)

    def audit_change(self, call: Call, request: Mapping[str, object], outcome: str) -> None:
        """Audit a change that was made without a native method, which would have audited it."""
        self._audit.change(call, request, outcome)

    def audit_refusal(self, event: str, method: str, why: str) -> None:
        """Audit a refusal that comes from the protocol's own rules."""
        call = replace(self._connection, method=method)
        self._audit.refusal(event, call, self.user and USER + self.user, why)

    def call(self, method: str, rule: Rule, client_id: str) -> Call:
        """Return the `Call` for a handler, with the user's principal and permit."""
        call = self._calls.get(method)
        if call is None or call.client_id != client_id:
            call = replace(self._connection, method=method, client_id=client_id)
            if (identity := self._identity) is not None:
                permit = UserPermit(call, identity, rule, self._view, self._audit, self._quotas)
                principal = Principal(PrincipalKind.USER, identity.user)
                call = replace(call, principal=principal, permit=permit)
            self._calls[method] = call
        return call
