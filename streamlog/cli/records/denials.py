"""Tells the user of `streamlog produce` or `streamlog consume` which permission to ask for."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from streamlog.model.access.entries import Operation, ResourceType, describe_resource
from streamlog.model.command_failure import CommandFailed


@asynccontextmanager
async def explaining_denials(operation: Operation, **actions: str) -> AsyncIterator[None]:
    """Turn a PermissionDenied in the block into a CommandFailed that names the permission to ask for.

    A client first looks up a topic or a consumer group, so the node reports that DESCRIBE is missing.
    A user who asked for only that would be denied again.

    Args:
        operation: The operation that the command needs. It must imply DESCRIBE.
        actions: What the command does with each type of resource, as in `topic="produce to"`.
    """
    from streamlog.client import PermissionDenied

    try:
        yield
    except PermissionDenied as error:
        error_metadata = error.metadata
        type_name = error_metadata.get("resource_type", "")
        if (action := actions.get(type_name.lower())) is None:
            raise
        resource_text = describe_resource(ResourceType[type_name], error_metadata.get("name", ""))
        if not error.message.endswith(resource_text):  # The node's message explains a pattern.
            raise
        was_describe_denied = error_metadata["operation"] == Operation.DESCRIBE.name
        raise CommandFailed(
            f"{error.reason}: {error_metadata['principal']} may not {action} {resource_text};"
            f" ask for {operation.name} on {resource_text}"
            + (", which includes DESCRIBE" if was_describe_denied else "")
        ) from error
