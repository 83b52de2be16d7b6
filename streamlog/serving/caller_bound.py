"""Provides the base class for services whose responses depend on who calls, and on which listener.

Such a service returns only addresses that clients of the caller's listener can reach, and only
topics and consumer groups that the caller may see.
"""

from __future__ import annotations

from copy import copy
from typing import Self

from replication.ports import IncomingCall, Permit
from streamlog.model.settings.address import CLIENTS_LISTENER
from streamlog.model.shares import ANONYMOUS


class CallerBoundService:
    """The base class of a service whose responses depend on the caller's listener and permissions.

    `for_call` returns a copy for one caller. The original instance uses the default listener for clients,
    and has all permissions.
    """

    listener = CLIENTS_LISTENER
    permit = Permit()
    user = ANONYMOUS

    def for_listener(self, listener: str) -> Self:
        """Return a version of this service that reports the nodes' addresses on the given listener."""
        if listener == self.listener:
            return self
        bound_service = copy(self)
        bound_service.listener = listener
        return bound_service

    def for_call(self, call: IncomingCall) -> Self:
        """Return a copy of the service with the listener, permit and user of this call."""
        bound_service = copy(self)
        bound_service.listener, bound_service.permit, bound_service.user = (
            call.listener,
            call.permit,
            call.principal.user,
        )
        return bound_service
