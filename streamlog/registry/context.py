"""Defines what a method of the registry needs at the leader, besides its request."""

from __future__ import annotations

from typing import NamedTuple

from streamlog.access.owners import lacking
from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import Operation, ResourceType
from streamlog.model.shares import ANONYMOUS
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.registry.coordinator import RegistryCoordinator
from streamlog.registry.parsing import Parser


class Context(NamedTuple):
    """The leader's parts, and the user who made the call at some node."""

    at: RegistryCoordinator
    parser: Parser
    view: ClusterView
    caller: Owner | None

    @property
    def user(self) -> str:
        """The name of the user whose shares the call takes."""
        return ANONYMOUS if self.caller is None else self.caller.user

    def may(self, operation: Operation, subject: str) -> bool:
        """Return whether the caller has a permission on a subject that its request does not name."""
        return not lacking(self.view, self.caller, operation, ResourceType.SUBJECT, subject)
