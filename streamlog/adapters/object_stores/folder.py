"""An object store in a folder, which may be on a network file system.

obstore can write to a folder too, but it does not fsync, and it makes files that all users can read.
"""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, TypeVar

from streamlog.model.object_store import ObjectExists, ObjectMissing, StoredObject, StoreFailed

THREADS: Final = 16

_ResultT = TypeVar("_ResultT")


class FolderStore:
    """Implements `ObjectStore` with one file for each object.

    A crash during a write leaves a file whose name is the object's name, a dot and a random ending.
    Listings include it, so that whoever removes unused objects removes it too.
    """

    def __init__(self, root: Path) -> None:
        self._root = root
        self.location = str(root)
        # A network file system that hangs must not use up the threads that resolve host names.
        self._threads = ThreadPoolExecutor(THREADS, "streamlog-folder")

    async def put(self, name: str, content: bytes, *, exclusive: bool = False) -> None:
        await self._run_on_thread(
            "write", name, partial(_write_atomically, content=content, exclusive=exclusive)
        )

    async def get(self, name: str, start: int = 0, length: int | None = None) -> bytes:
        return await self._run_on_thread(
            "read", name, partial(_read_range, start=start, length=length)
        )

    async def delete(self, name: str) -> None:
        await self._run_on_thread("delete", name, partial(Path.unlink, missing_ok=True))

    async def list_objects(self, folder: str) -> list[StoredObject]:
        return sorted(await self._run_on_thread("list", folder, self._list_recursively))

    def _list_recursively(self, folder: Path) -> list[StoredObject]:
        stored_objects: list[StoredObject] = []
        with suppress(FileNotFoundError):
            for path in folder.iterdir():
                if path.is_dir():
                    stored_objects += self._list_recursively(path)
                    continue
                with suppress(FileNotFoundError):
                    stat, name = path.stat(), str(path.relative_to(self._root))
                    stored_objects.append(
                        StoredObject(name, stat.st_size, stat.st_mtime_ns // 1_000_000)
                    )
        return stored_objects

    async def _run_on_thread(
        self, operation_name: str, name: str, work: Callable[[Path], _ResultT]
    ) -> _ResultT:
        try:
            return await asyncio.get_running_loop().run_in_executor(
                self._threads, work, self._root / name
            )
        except OSError as error:
            error_classes_by_failure = {
                ("read", FileNotFoundError): ObjectMissing,
                ("write", FileExistsError): ObjectExists,
            }
            error_class = error_classes_by_failure.get((operation_name, type(error)), StoreFailed)
            raise error_class(
                f"cannot {operation_name} {name} in {self.location}: {error.strerror}"
            ) from error


def _read_range(path: Path, start: int, length: int | None) -> bytes:
    with path.open("rb") as file:
        file.seek(start)
        return file.read(length)


def _write_atomically(path: Path, content: bytes, *, exclusive: bool) -> None:
    _make_folder(path.parent)
    descriptor, temporary_path = tempfile.mkstemp(prefix=f"{path.name}.", dir=path.parent)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(content)
            file.flush()
            os.fsync(descriptor)
        (os.link if exclusive else os.replace)(temporary_path, path)
    finally:
        Path(temporary_path).unlink(missing_ok=True)
    _sync_folder(path.parent)


def _make_folder(path: Path) -> None:
    if not path.exists():
        _make_folder(path.parent)
        path.mkdir(mode=0o700, exist_ok=True)
        _sync_folder(path.parent)


def _sync_folder(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
