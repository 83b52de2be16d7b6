"""Defines the interface of an object store, which is a folder or a bucket of named, whole objects.

`streamlog.adapters.object_stores` implements it. A name is a relative path such as "data/17", whose
parts consist of letters, digits, "-" and "_".
"""

from __future__ import annotations

from typing import NamedTuple, Protocol


class StoreFailed(Exception):
    """A request to an object store has failed. A write may have taken effect all the same.

    The message names the store and the cause, and contains no secret.
    """


class ObjectMissing(StoreFailed):
    """The store has no object of this name."""


class ObjectExists(StoreFailed):
    """A write that must not overwrite has failed, because an object of that name already exists."""


class StoreUnavailable(StoreFailed):
    """The store is overloaded or has stopped answering, so the same request may succeed later."""


class ExclusiveWriteUnsupported(StoreFailed):
    """The object store lacks conditional writes that never overwrite. Nothing was written."""


class StoredObject(NamedTuple):
    """One object in the result of `ObjectStore.list_objects`."""

    name: str
    size_bytes: int
    modified_at_ms: int
    """The time of the last write by the store's own clock, in Unix milliseconds."""


class ObjectStore(Protocol):
    """The interface of an object store, such as an S3 bucket or a folder.

    A completed write is durable and visible to readers. Every method may raise StoreFailed.
    """

    location: str
    """The store's URL or path, for messages."""

    async def put(self, name: str, content: bytes, *, exclusive: bool = False) -> None:
        """Write a whole object atomically.

        With `exclusive`, never overwrite: raise ObjectExists if the name is taken, or
        ExclusiveWriteUnsupported if the store cannot guarantee that.
        """

    async def get(self, name: str, start: int = 0, length: int | None = None) -> bytes:
        """Return a whole object, or up to `length` bytes of it from `start`. Raises ObjectMissing."""

    async def delete(self, name: str) -> None:
        """Remove an object if it exists."""

    async def list_objects(self, folder: str) -> list[StoredObject]:
        """Return all objects whose names begin with `folder` and a slash, sorted by name."""
