"""Reads and writes the objects of one partition, with time limits, and checks every byte.

    <cluster id>/<topic id>/<partition>/<name>      the objects and the catalog
    <cluster id>/partitions/<topic id>-<partition>  an empty marker, by which the folder is found

The cluster's id keeps clusters apart that share a bucket.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Final, TypeVar

from replication.ports import Clock, ComputeWorker
from streamlog.model.object_store import ObjectStore, StoreFailed
from streamlog.storage.sealed_file import DamagedFile, UnknownVersion
from streamlog.storage.segments.orders import TierStamp
from streamlog.storage.tier.formats import TierCatalog, catalog_name

REQUEST_TIMEOUT_S: Final = 60.0
SLOW_REQUEST_S: Final = 10.0
SLOW_REPORTED_FOR_S: Final = 60.0
"""How long a slow request to the object store is still reported after it has ended.

A request is slow if it took at least SLOW_REQUEST_S.
"""
NO_STORE_MESSAGE: Final = "the node has no object store; set remote.storage.location and restart it"

_ResultT = TypeVar("_ResultT")


class ObjectDamaged(StoreFailed):
    """An object that was read from the object store is corrupt."""


class TierStore:
    """Makes a node's requests to the object store, with a time limit, and counts their failures.

    Methods raise StoreFailed.
    """

    def __init__(
        self, store: ObjectStore | None, cluster_id: int, clock: Clock, worker: ComputeWorker
    ) -> None:
        self._clock = clock
        self._store = store
        self.root = f"{cluster_id:032x}"
        self.worker = worker
        self.location = store.location if store is not None else ""
        """The store's URL or path, or "" if the node has none."""
        self.read_bytes = self.written_bytes = self.failures = 0
        self._request_start_times_s: list[float] = []
        """When each running request began, oldest first."""
        self._last_slow_request_s = self._report_slow_until_s = 0.0

    def slow_request_ms(self) -> int:
        """Return the duration of a slow request to the object store that is running or recent, or 0."""
        now_s = self._now_s()
        running_s = now_s - self._request_start_times_s[0] if self._request_start_times_s else 0.0
        longest_s = max(
            running_s, self._last_slow_request_s if now_s < self._report_slow_until_s else 0.0
        )
        return round(1_000 * longest_s) if longest_s >= SLOW_REQUEST_S else 0

    @asynccontextmanager
    async def request(self) -> AsyncIterator[ObjectStore]:
        """Provide the object store to a `with` block that makes one request, which gets a time limit."""
        if self._store is None:
            raise StoreFailed(NO_STORE_MESSAGE)
        self._request_start_times_s.append(began_s := self._now_s())
        try:
            async with asyncio.timeout(REQUEST_TIMEOUT_S):
                yield self._store
        except TimeoutError:
            self.failures += 1
            error_message = f"{self.location} did not answer within {REQUEST_TIMEOUT_S:g} s"
            raise StoreFailed(error_message) from None
        except StoreFailed:
            self.failures += 1
            raise
        finally:
            self._request_start_times_s.remove(began_s)
            if (elapsed_s := self._now_s() - began_s) >= SLOW_REQUEST_S:
                self._last_slow_request_s, self._report_slow_until_s = (
                    elapsed_s,
                    self._now_s() + SLOW_REPORTED_FOR_S,
                )

    def _now_s(self) -> float:
        return self._clock.monotonic_ms() / 1_000

    async def list_partitions(self) -> list[tuple[int, int]]:
        """Return the (topic id, partition number) of each partition's folder in the object store."""
        async with self.request() as store:
            markers = await store.list_objects(f"{self.root}/partitions")
        split_names = (marker.name.rpartition("/")[2].partition("-") for marker in markers)
        return [
            (int(topic_id), int(partition_id))
            for topic_id, _, partition_id in split_names
            if topic_id.isdecimal() and partition_id.isdecimal()
        ]


class TierFolder:
    """One partition's objects in the object store. Methods raise StoreFailed."""

    def __init__(self, store: TierStore, topic_id: int, partition: int) -> None:
        self._store = store
        self._path = f"{store.root}/{topic_id}/{partition}"
        self._marker = f"{store.root}/partitions/{topic_id}-{partition}"
        self.location = f"{store.location}/{self._path}"

    async def write_marker(self) -> None:
        """Write the empty object through which `TierStore.list_partitions` finds this partition's folder.

        It must exist before any other object of the partition.
        """
        async with self._store.request() as store:
            await store.put(self._marker, b"")

    async def delete_marker(self) -> None:
        """Delete the empty object through which `TierStore.list_partitions` finds this folder."""
        async with self._store.request() as store:
            await store.delete(self._marker)

    async def put(self, name: str, content: bytes) -> None:
        """Write an object and verify it by reading it back, because the local copy will be deleted."""
        async with self._store.request() as store:
            await store.put(f"{self._path}/{name}", content)
        self._store.written_bytes += len(content)

        def compare(stored_content: bytes) -> None:
            if stored_content != content:
                raise DamagedFile(name, "it differs from what was just written")

        await self.get(name, compare)

    async def get(
        self, name: str, decode: Callable[[bytes], _ResultT], at: int = 0, length: int | None = None
    ) -> _ResultT:
        """Read an object or a byte range of it, and return the result of `decode`, run on the worker.

        If `decode` raises DamagedFile, the bytes are read once more before ObjectDamaged is raised.
        """
        with suppress(ObjectDamaged):
            return await self._get_once(name, decode, at, length)
        return await self._get_once(name, decode, at, length)

    async def _get_once(
        self, name: str, decode: Callable[[bytes], _ResultT], byte_position: int, length: int | None
    ) -> _ResultT:
        async with self._store.request() as store:
            data = await store.get(f"{self._path}/{name}", byte_position, length)
            self._store.read_bytes += len(data)
            try:
                return await self._store.worker.run(partial(decode, data))
            except UnknownVersion as error:
                raise StoreFailed(f"{self.location}/{name} has {error.detail}") from None
            except DamagedFile as error:
                raise ObjectDamaged(f"{self.location}/{name} is damaged: {error.detail}") from None

    async def read_catalog(self, stamp: TierStamp) -> TierCatalog:
        """Read the catalog, the list of the partition's objects, from the object store.

        `stamp` identifies the leader's attempt that wrote this version of the catalog.
        """
        return await self.get(catalog_name(stamp), partial(TierCatalog.decode, stamp))

    async def delete(self, name: str) -> None:
        """Delete an object if it exists."""
        async with self._store.request() as store:
            await store.delete(f"{self._path}/{name}")

    async def list_object_sizes(self) -> dict[str, int]:
        """Return the size of each object in the folder, by name."""
        async with self._store.request() as store:
            stored_objects = await store.list_objects(self._path)
        prefix_length = len(self._path) + 1
        return await self._store.worker.run(
            lambda: {
                stored_object.name[prefix_length:]: stored_object.size_bytes
                for stored_object in stored_objects
            }
        )
