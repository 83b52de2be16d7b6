"""Defines what a method of the registry needs at the leader, besides its request."""

from __future__ import annotations

from typing import NamedTuple

from streamlog.access.owners import why_owner_denied
from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import Operation, ResourceType
from streamlog.model.shares import ANONYMOUS
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.registry.coordinator import RegistryCoordinator
from streamlog.registry.parsing import CachingSchemaParser
from streamlog.registry.state import RegistryMachine, RegistryState


class RegistryCallContext(NamedTuple):
    """What a handler needs at the registry's leader: the coordinator, the parser and the caller."""

    leader: RegistryCoordinator | None
    """The leading coordinator, or None for a query that arrives before the registry is created."""
    parser: CachingSchemaParser
    view: ClusterView
    caller: Owner | None

    @property
    def required_leader(self) -> RegistryCoordinator:
        """The registry's leading coordinator. It is always set in a call that changes the registry."""
        assert self.leader is not None
        return self.leader

    async def current_state(self) -> RegistryState:
        """Return the registry's state, including every change committed before this call."""
        return (
            RegistryMachine().initial()
            if self.leader is None
            else await self.leader.current_state()
        )

    @property
    def user(self) -> str:
        """The user whose share of the registry's limits the call counts against."""
        return ANONYMOUS if self.caller is None else self.caller.user

    def is_allowed(self, operation: Operation, subject: str) -> bool:
        """Return whether the ACLs allow the caller this operation on the subject.

        It is for subjects that the request does not name, such as the results of a listing.
        """
        return not why_owner_denied(
            self.view, self.caller, operation, ResourceType.SUBJECT, subject
        )
