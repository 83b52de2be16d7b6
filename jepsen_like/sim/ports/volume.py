"""This module models what a simulated disk holds, and what survives a power cut.

Every file has two contents: the page cache, which processes see, and the platter. An ordered list
of pending changes leads from the second to the first. A directory likewise has two sets of entries
and a list of pending operations.

A power cut leaves this of a file:

1. Everything that a completed sync or durable write covered survives.
2. Each 512-byte sector with pending writes independently keeps its old content, or the content
   after any of those writes. This models torn and reordered writes.
3. The size is the old one, or the one after any pending change. Bytes below that size that never
   arrived are zeros.

In a directory, each pending create, rename or removal is kept or lost independently. A rename is
atomic. A file that is kept has the content that rules 1 to 3 give it.

The model comes from Pillai et al., "All File Systems Are Not Created Equal" (OSDI 2014).
"""

from __future__ import annotations

import errno
import os
import random
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from jepsen_like.sim.ports.content import Content

SECTOR_BYTES: Final = 512
"""The unit that a disk writes atomically."""


def os_error(code: int, path: str) -> OSError:
    """Return the OSError, of the matching subclass, that a system call would raise."""
    return OSError(code, os.strerror(code), path)


@dataclass(slots=True)
class PendingChange:
    """A pending change is a write (with `data`) or a truncation that may not be durable yet."""

    index: int
    offset: int
    data: bytes | None
    size_after: int
    """The file's size after this change."""


@dataclass(slots=True, eq=False)
class Inode:
    """An inode holds a file's cached content, durable content and pending changes.

    Invariant: until an fsync fails, applying `pending` to `durable` in order gives `content`.
    """

    content: Content = field(default_factory=Content)
    durable: Content = field(default_factory=Content)
    pending: list[PendingChange] = field(default_factory=list)
    changes: int = 0
    """The number of changes so far, which is also the next change's index."""

    def write(self, offset: int, data: bytes) -> int:
        """Write to the page cache, and return the index of the change."""
        self.content.write(offset, data)
        return self._record(offset, data)

    def truncate(self, size: int) -> int:
        """Truncate the file or extend it with zeros, and return the index of the change."""
        self.content.resize(size)
        return self._record(size, None)

    def _record(self, offset: int, data: bytes | None) -> int:
        index = self.changes
        self.changes += 1
        self.pending.append(PendingChange(index, offset, data, len(self.content)))
        return index

    def make_durable(self, below: int) -> None:
        """Complete an fsync that began when `changes` was `below`."""
        kept = 0
        for change in self.pending:
            if change.index >= below:
                break
            _apply(self.durable, change)
            kept += 1
        del self.pending[:kept]

    def make_write_durable(self, index: int) -> None:
        """Complete a durable write, by putting its sectors and the size it needs on the platter.

        Earlier writes to the same sectors become durable too, because a sector is written whole.
        """
        position = next((i for i, c in enumerate(self.pending) if c.index == index), None)
        if position is None:
            return  # an fsync in between already covered it
        change = self.pending[position]
        if change.data is None or any(c.data is None for c in self.pending[: position + 1]):
            self.make_durable(index + 1)
            return
        if position == 0:
            _apply(self.durable, change)
            del self.pending[0]
            return
        first = change.offset // SECTOR_BYTES * SECTOR_BYTES
        last = -(-(change.offset + len(change.data)) // SECTOR_BYTES) * SECTOR_BYTES
        remaining: list[PendingChange] = []
        for earlier in self.pending[: position + 1]:
            remaining.extend(_carry_out_within(self.durable, earlier, first, last))
        self.pending[: position + 1] = remaining

    def lose_pending(self) -> None:
        """Drop the pending changes, as a failed fsync does.

        The kernel marks the pages clean, so processes still see them but no later fsync writes them
        (Rebello et al., "Can Applications Recover from fsync Failures?", ATC 2020).
        """
        self.pending.clear()

    def cut(self, size: int) -> None:
        """Damage the file by removing everything from `size` on, also from its pending changes."""
        self.content.resize(min(size, len(self.content)))
        self.durable.resize(min(size, len(self.durable)))
        self.pending = [change for change in self.pending if change.offset < size]
        for change in self.pending:
            change.size_after = min(change.size_after, size)
            if change.data is not None:
                change.data = change.data[: size - change.offset]

    def after_power_cut(self, rng: random.Random) -> Inode:
        """Return a random file that a power cut could leave now."""
        survivor = self.durable.copy()
        if self.pending:
            style = rng.random()
            keep = 0.0 if style < 0.2 else 1.0 if style < 0.4 else rng.random()
            self._apply_some(survivor, keep, rng)
        return Inode(content=survivor, durable=survivor.copy())

    def _apply_some(self, target: Content, keep: float, rng: random.Random) -> None:
        versions: dict[int, list[int]] = {}
        for change in self.pending:
            if change.data:
                for sector in _sectors(change):
                    versions.setdefault(sector, []).append(change.index)
        newest: dict[int, int] = {}
        for sector, indexes in versions.items():
            if rng.random() < keep:
                newest[sector] = indexes[-1]
            else:
                newest[sector] = rng.choice([-1, *indexes[:-1]])
        if keep in {0.0, 1.0}:
            size_change = -1 if keep == 0.0 else len(self.pending) - 1
        else:
            size_change = rng.randrange(-1, len(self.pending))
        size = len(self.durable) if size_change < 0 else self.pending[size_change].size_after
        for position, change in enumerate(self.pending):
            if change.data is None:
                if position <= size_change:
                    target.resize(change.offset)
                continue
            for sector in _sectors(change):
                if change.index <= newest[sector]:
                    start = max(change.offset, sector * SECTOR_BYTES)
                    end = min(change.offset + len(change.data), (sector + 1) * SECTOR_BYTES)
                    part = change.data[start - change.offset : end - change.offset]
                    target.write(start, part)
        target.resize(size)


def _sectors(change: PendingChange) -> range:
    assert change.data is not None
    end = change.offset + len(change.data)
    return range(change.offset // SECTOR_BYTES, -(-end // SECTOR_BYTES))


def _apply(target: Content, change: PendingChange) -> None:
    if change.data is None:
        target.resize(change.offset)
    else:
        target.write(change.offset, change.data)


def _carry_out_within(
    target: Content, change: PendingChange, first: int, last: int
) -> list[PendingChange]:
    """Apply the part of a write inside [first, last), and return the parts that stay pending."""
    assert change.data is not None
    end = change.offset + len(change.data)
    low, high = max(change.offset, first), min(end, last)
    if low >= high:
        return [change]
    target.write(low, change.data[low - change.offset : high - change.offset])
    rest: list[PendingChange] = []
    if change.offset < low:
        head = change.data[: low - change.offset]
        rest.append(PendingChange(change.index, change.offset, head, change.size_after))
    if high < end:
        tail = change.data[high - change.offset :]
        rest.append(PendingChange(change.index, high, tail, change.size_after))
    return rest


@dataclass(slots=True, eq=False)
class DirectoryChange:
    """A directory change is one pending create, rename or removal.

    A rename across directories is one change in both directories' lists. It becomes durable when
    either directory is synced.
    """

    links: list[tuple[Directory, str, Inode | Directory]] = field(default_factory=list)
    unlinks: list[tuple[Directory, str]] = field(default_factory=list)
    durable: bool = False

    def carry_out(self) -> None:
        """Make the change durable. If it spans directories, their earlier changes become durable
        too.
        """
        if self.durable:
            return
        self.durable = True
        directories = [d for d, _ in self.unlinks] + [d for d, _, _ in self.links]
        if any(directory is not directories[0] for directory in directories):
            for directory in directories:
                for earlier in directory.pending:
                    if earlier is self:
                        break
                    earlier.carry_out()
        for directory, name in self.unlinks:
            directory.durable.pop(name, None)
        for directory, name, node in self.links:
            directory.durable[name] = node


@dataclass(slots=True, eq=False)
class Directory:
    """A directory holds its entries as processes see them, and as they are on the platter."""

    entries: dict[str, Inode | Directory] = field(default_factory=dict)
    durable: dict[str, Inode | Directory] = field(default_factory=dict)
    pending: list[DirectoryChange] = field(default_factory=list)

    def link(self, name: str, node: Inode | Directory) -> None:
        """Add a name."""
        self.entries[name] = node
        self.pending.append(DirectoryChange(links=[(self, name, node)]))

    def unlink(self, name: str) -> None:
        """Remove a name."""
        del self.entries[name]
        self.pending.append(DirectoryChange(unlinks=[(self, name)]))

    def lose(self, name: str) -> None:
        """Damage the directory by removing a name, so that no pending change brings it back."""
        del self.entries[name]
        self.durable.pop(name, None)
        for change in self.pending:
            change.links = [link for link in change.links if link[:2] != (self, name)]

    def rename(self, name: str, target: Directory, target_name: str) -> None:
        """Move a name, and replace any entry at the target."""
        if self is target and name == target_name:
            return
        node = self.entries.pop(name)
        target.entries[target_name] = node
        change = DirectoryChange(links=[(target, target_name, node)], unlinks=[(self, name)])
        self.pending.append(change)
        if target is not self:
            target.pending.append(change)

    def make_durable(self, changes: Iterable[DirectoryChange]) -> None:
        """Complete a sync that began when these changes were pending.

        A count would not identify them, because another sync may have completed some meanwhile, and
        later changes are not covered.
        """
        for change in changes:
            change.carry_out()
        self.pending = [change for change in self.pending if not change.durable]


class Volume:
    """A volume is a tree of directories and files that outlives the processes that use it."""

    def __init__(self) -> None:
        self.root = Directory()

    def find(self, path: str) -> Inode | Directory:
        """Return the file or directory at a path. Raises OSError with ENOENT or ENOTDIR."""
        node: Inode | Directory = self.root
        for name in split_path(path):
            if not isinstance(node, Directory):
                raise os_error(errno.ENOTDIR, path)
            found = node.entries.get(name)
            if found is None:
                raise os_error(errno.ENOENT, path)
            node = found
        return node

    def directory(self, path: str) -> Directory:
        """Return the directory at a path."""
        node = self.find(path)
        if not isinstance(node, Directory):
            raise os_error(errno.ENOTDIR, path)
        return node

    def file(self, path: str) -> Inode:
        """Return the file at a path."""
        node = self.find(path)
        if isinstance(node, Directory):
            raise os_error(errno.EISDIR, path)
        return node

    def parent(self, path: str) -> tuple[Directory, str]:
        """Return a path's parent directory and its last name, which need not exist."""
        names = split_path(path)
        if not names:
            raise os_error(errno.EINVAL, path)
        return self.directory("/".join(names[:-1])), names[-1]

    def used_bytes(self) -> int:
        """Return the total size of all files."""
        return _used(self.root)

    def after_power_cut(self, rng: random.Random) -> Volume:
        """Return a random volume that a power cut could leave now, without changing this one."""
        entries: dict[int, dict[str, Inode | Directory]] = {}
        _collect(self.root, entries, rng)
        survivor = Volume()
        survivor.root = _survive(self.root, entries, {}, rng)
        return survivor


def split_path(path: str) -> list[str]:
    """Split a relative path into names. "" and "." are the root, and ".." is refused."""
    names = [name for name in path.split("/") if name not in {"", "."}]
    if ".." in names or path.startswith("/"):
        raise os_error(errno.EINVAL, path)
    return names


def _used(directory: Directory) -> int:
    return sum(
        _used(node) if isinstance(node, Directory) else len(node.content)
        for node in directory.entries.values()
    )


def _collect(
    root: Directory, entries: dict[int, dict[str, Inode | Directory]], rng: random.Random
) -> None:
    """Decide which pending directory changes survive, and gather each directory's entries."""
    todo = [root]
    changes: list[DirectoryChange] = []
    while todo:
        directory = todo.pop()
        if id(directory) in entries:
            continue
        entries[id(directory)] = dict(directory.durable)
        changes.extend(directory.pending)
        for children in (directory.durable, directory.entries):
            todo.extend(node for node in children.values() if isinstance(node, Directory))
        for change in directory.pending:
            todo.extend(node for _, _, node in change.links if isinstance(node, Directory))
            todo.extend(other for other, _, _ in change.links)
            todo.extend(other for other, _ in change.unlinks)
    style = rng.random()
    keep = 0.0 if style < 0.2 else 1.0 if style < 0.4 else 0.5
    decided: dict[int, bool] = {}
    for change in changes:
        if id(change) in decided or change.durable:
            continue
        decided[id(change)] = rng.random() < keep
        if decided[id(change)]:
            for directory, name in change.unlinks:
                entries[id(directory)].pop(name, None)
            for directory, name, node in change.links:
                entries[id(directory)][name] = node


def _survive(
    directory: Directory,
    entries: dict[int, dict[str, Inode | Directory]],
    inodes: dict[int, Inode],
    rng: random.Random,
) -> Directory:
    survivor = Directory()
    for name, node in entries[id(directory)].items():
        copied: Inode | Directory
        if isinstance(node, Directory):
            copied = _survive(node, entries, inodes, rng)
        elif id(node) in inodes:
            copied = inodes[id(node)]
        else:
            copied = inodes[id(node)] = node.after_power_cut(rng)
        survivor.entries[name] = survivor.durable[name] = copied
    return survivor
