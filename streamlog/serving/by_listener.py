"""Services whose answers depend on the caller: they tell the addresses that clients of its listener can
reach, and only of topics and groups that it may see."""

from __future__ import annotations

from copy import copy
from typing import Self

from replication.ports import Call, Permit
from streamlog.model.settings.address import CLIENTS
from streamlog.model.shares import ANONYMOUS


class ByListener:
    """Of one kind; made for clients of the first listener who may do anything."""

    listener = CLIENTS
    permit = Permit()
    user = ANONYMOUS

    def at(self, listener: str) -> Self:
        """The same service, for those who call by this listener."""
        if listener == self.listener:
            return self
        other = copy(self)
        other.listener = listener
        return other

    def for_call(self, call: Call) -> Self:
        """The same service, with the listener, the permit and the user of this call."""
        other = copy(self)
        other.listener, other.permit, other.user = call.listener, call.permit, call.principal.user
        return other
