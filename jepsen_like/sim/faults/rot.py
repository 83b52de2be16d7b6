"""These faults damage stored data on one node per run, which is a minority of every partition.

| fault | what is damaged | how |
|---|---|---|
| bit rot (also counted as index rot in an index) | segments, their indexes and state files | A bit flips, a chunk is replaced by zeros or another chunk, or the end is missing. |
| history rot (also counted as manifest rot in a manifest) | the files of a compacted partition's history | As for bit rot. A manifest can also vanish, or be an older one. |
| journal rot | journal files | The same, within the limits of `journal_proof`. |
| checkpoint rot | checkpoints | A bit flips, the end is missing, or the file is an older one or another node's. |
| state rot | `cluster.state`, `node.identity` | A bit flips, the end is missing, or the file is an older one. |
| snapshot rot | snapshots of state machines | As for state rot. A snapshot can also be another log's, repeat a chunk, or contain a segment's bytes. |
| lost write | segments, indexes, state files, snapshots, journal | A write that was reported as durable never reached the platter. |
| misdirected write | the same | Such a write landed elsewhere, in the same file or in another. |
| lost file | any of these files, except the newest journal file | The name is gone, but open handles keep working. |

All faults except bit rot show when the node starts, so healing usually restarts its process.

The damage may have no effect, or the node may repair it from its peers. If the node no longer knows
what it promised, it may refuse to start or continue, with a typed error. It then stays down
(`SimNode.retired`), and the other nodes must manage without it.
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from jepsen_like.sim.cluster import SimCluster
from jepsen_like.sim.faults.fault import Fired, Heal, Strike
from jepsen_like.sim.faults.journal_proof import JOURNAL, journal_files, proven_flushes
from jepsen_like.sim.options import ROT, SimOptions
from jepsen_like.sim.ports.content import Content
from jepsen_like.sim.ports.disk import SimDisk
from jepsen_like.sim.ports.scheduler import Scheduler
from jepsen_like.sim.ports.volume import SECTOR_BYTES, Inode
from jepsen_like.sim.trace import Trace
from streamlog.storage.history.history import MANIFEST
from streamlog.storage.segments.segment_file import (
    INDEX_SUFFIX,
    SEGMENT_SUFFIX,
    STATE_SUFFIX,
    TIME_INDEX_SUFFIX,
)

INDEXES: Final = (f".{INDEX_SUFFIX}", f".{TIME_INDEX_SUFFIX}")
SEGMENT_FILES: Final = tuple(
    f".{kind}" for kind in (SEGMENT_SUFFIX, INDEX_SUFFIX, TIME_INDEX_SUFFIX, STATE_SUFFIX)
)
"""The files that a running node can rebuild, or repair from its peers."""
CHECKPOINT: Final = ".checkpoint"
SNAPSHOT: Final = ".snapshot"
STATE_FILES: Final = ("cluster.state", "node.identity")
WRITTEN_FILES: Final = (*SEGMENT_FILES, SNAPSHOT)
"""The files outside the journal that can lose a write or receive a misdirected one."""
TEMPORARY: Final = ".tmp"
"""The suffix that an atomically written file has until it is renamed."""
WRITES_REMEMBERED_MAX: Final = 200
VERSIONS_REMEMBERED_MAX: Final = 4
"""The number of earlier versions that are kept of each small file."""
STATE_ROT_PROBABILITY: Final = 0.25
"""The probability that a strike at an indispensable file is carried out.

Such a strike ends the node, which hides all other corruption for the rest of the run.
"""
SEEN_AT_ONCE_PROBABILITY: Final = 0.7
"""The probability that healing kills the node's process, so that the next one meets the damage."""


@dataclass(frozen=True, slots=True)
class RememberedWrite:
    """A remembered write keeps the bytes that it replaced, so that it can be undone."""

    path: str
    """The file's final path, after any rename."""
    inode: Inode
    offset: int
    before: bytes
    """The replaced bytes, padded with zeros to the length of `after`."""
    after: bytes


class Rot:
    """This class damages the files of one node."""

    def __init__(
        self,
        scheduler: Scheduler,
        cluster: SimCluster,
        options: SimOptions,
        trace: Trace,
        fired: Fired,
    ) -> None:
        self.node = scheduler.random("rotting").choice(list(cluster.nodes.values()))
        """The one node whose stored bytes may rot."""
        self._cluster, self._trace, self._fired = cluster, trace, fired
        self._writes: deque[RememberedWrite] = deque(maxlen=WRITES_REMEMBERED_MAX)
        self._versions: dict[str, list[bytes]] = {}
        self._remembers = any(f in (*ROT, "history rot") for f in options.faults)
        if "lost write" in options.faults or "misdirected write" in options.faults:
            self.node.disk.faults.witness = self._witness

    def faults(self) -> dict[str, Strike]:
        """Return the strikes by the name of their fault."""
        return {
            "bit rot": self._rot_segments,
            "history rot": self._rot_history,
            "journal rot": self._rot_journal,
            "checkpoint rot": lambda rng: self._rot_small(rng, self._files(CHECKPOINT)),
            "state rot": self._rot_state,
            "snapshot rot": lambda rng: self._rot_small(rng, self._files(SNAPSHOT)),
            "lost write": lambda rng: self._lose_write(rng, misdirect=False),
            "misdirected write": lambda rng: self._lose_write(rng, misdirect=True),
            "lost file": self._lose_file,
        }

    def remember(self) -> None:
        """Save the current contents of the small files, to restore them later as stale versions."""
        if not self._remembers:
            return
        for path in self._files(*STATE_FILES, SNAPSHOT, CHECKPOINT, MANIFEST):
            kept = self._versions.setdefault(path, [])
            content = self._disk.content(path)
            if not kept or kept[-1] != content:
                kept.append(content)
                del kept[:-VERSIONS_REMEMBERED_MAX]

    @property
    def _disk(self) -> SimDisk:
        return self.node.disk

    def _files(self, *suffixes: str) -> list[str]:
        """Return the paths of non-empty files with these suffixes, or none for a retired node."""
        disk = self._disk
        if self.node.retired:
            return []
        return [
            path
            for path in disk.files()
            if path.endswith(suffixes) and len(disk.volume.file(path).content)
        ]

    def _damage(self, path: str, change: Callable[[Content], None], what: str) -> None:
        """Change a file in the page cache and on the platter."""
        inode = self._disk.volume.file(path)
        change(inode.content)
        change(inode.durable)
        self._tell(path, what)

    def _tell(self, path: str, what: str) -> None:
        self._trace.add(f"node {self.node.node_id}", f"{path} {what}")

    def _flip(self, rng: random.Random, path: str, start: int, end: int) -> None:
        at, mask = rng.randrange(start, end), 1 << rng.randrange(8)

        def change(content: Content) -> None:
            content.write(at, bytes(byte ^ mask for byte in content.read(at, 1)))

        self._damage(path, change, f"rots at byte {at}")

    def _put(self, path: str, at: int, data: bytes, what: str) -> None:
        self._damage(path, lambda content: content.write(at, data), f"{what} at byte {at}")

    def _cut(self, path: str, size: int) -> None:
        self._disk.volume.file(path).cut(size)
        self._tell(path, f"is cut to {size} bytes")

    def _repeat(self, rng: random.Random, path: str) -> None:
        """Copy a chunk of the file over another part of it."""
        content = self._disk.volume.file(path).content
        source, at = rng.randrange(len(content)), rng.randrange(len(content))
        length = min(len(content) - max(source, at), SECTOR_BYTES)
        self._put(path, at, content.read(source, length), f"repeats {length} bytes")

    def _replace(self, path: str, content: bytes, what: str) -> None:
        self._cut(path, 0)
        self._put(path, 0, content, what)

    def _overwrite(self, rng: random.Random, path: str) -> None:
        """Replace a snapshot by another log's, or overwrite its start with a segment's sector."""
        snapshots = [other for other in self._files(SNAPSHOT) if other != path]
        if snapshots and rng.random() < 0.5:
            self._replace(path, self._disk.content(rng.choice(snapshots)), "is another log's")
            return
        others = self._files(*SEGMENT_FILES)
        data = self._disk.content(rng.choice(others))[:SECTOR_BYTES] if others else b""
        self._put(path, 0, data or bytes(SECTOR_BYTES), "got what was meant for elsewhere")

    def _strange(self) -> list[bytes]:
        """Return the contents of other nodes' checkpoints."""
        disks = [node.disk for node in self._cluster.nodes.values() if node is not self.node]
        return [
            content
            for disk in disks
            for path in disk.files()
            if path.endswith(CHECKPOINT) and (content := disk.content(path))
        ]

    # Strikes.

    def _rot_history(self, rng: random.Random) -> Heal | None:
        if rng.random() < 0.6:
            return self._rot_segments(rng, within=".history/")
        if not (manifests := self._files(MANIFEST)):
            return None
        self._fired("manifest rot")
        if rng.random() < 0.7:
            return self._rot_small(rng, manifests)
        return self._remove(rng, rng.choice(manifests))

    def _rot_segments(self, rng: random.Random, within: str = "groups/") -> Heal | None:
        files = [path for path in self._files(*SEGMENT_FILES) if within in path]
        if not files:
            return None
        path = rng.choice(files)
        size = len(self._disk.volume.file(path).content)
        style = rng.random()
        if style < 0.6:
            self._flip(rng, path, 0, size)
        elif style < 0.75:
            at = rng.randrange(size)
            chunk = bytes(min(size - at, rng.choice([SECTOR_BYTES, 8 * SECTOR_BYTES])))
            self._put(path, at, chunk, f"has {len(chunk)} zeros")
        elif style < 0.9:
            self._repeat(rng, path)
        else:
            self._cut(path, rng.randrange(size))
        if path.endswith(INDEXES):
            self._fired("index rot")
        return lambda: None

    def _rot_journal(self, rng: random.Random) -> Heal | None:
        files, flushes = journal_files(self._disk), proven_flushes(self._disk)
        if not files or self.node.retired:
            return None
        style = rng.random()
        if style < 0.1:
            path = rng.choice(files)
            self._cut(path, rng.randrange(len(self._disk.volume.file(path).content)))
        elif style < 0.2:
            self._flip(rng, rng.choice(files), 0, 48)  # the header
        elif not flushes:
            return None
        elif style < 0.7:
            place = rng.choice(flushes[-20:])
            self._flip(rng, place.path, place.start, place.end)
        else:
            place = rng.choice(flushes[-20:])
            other = rng.choice(flushes)
            stale = style < 0.85
            data = self._disk.volume.file(other.path).content.read(other.start, 1 << 20)
            length = min(place.end - place.start, other.end - other.start)
            chunk = data[:length] if stale else bytes(place.end - place.start)
            self._put(place.path, place.start, chunk, "is stale" if stale else "is zeros")
        return self._met_by_the_next_process(rng)

    def _rot_state(self, rng: random.Random) -> Heal | None:
        if rng.random() > STATE_ROT_PROBABILITY:
            return None
        return self._rot_small(rng, self._files(*STATE_FILES))

    def _rot_small(self, rng: random.Random, files: list[str]) -> Heal | None:
        """Damage or replace one of the files that are always written whole."""
        if not files:
            return None
        path = rng.choice(files[-2:])
        size = len(self._disk.volume.file(path).content)
        stale = [
            version
            for other, versions in self._versions.items()
            if other == path or (path.endswith(CHECKPOINT) and other.endswith(CHECKPOINT))
            for version in versions
        ]
        style = rng.random()
        if style < 0.3 and stale:
            self._replace(path, rng.choice(stale), "is an older one")
        elif path.endswith(CHECKPOINT) and 0.3 <= style < 0.4 and (strange := self._strange()):
            self._replace(path, rng.choice(strange), "is another node's")
        elif path.endswith(SNAPSHOT) and 0.4 <= style < 0.5:
            self._repeat(rng, path)
        elif path.endswith(SNAPSHOT) and 0.5 <= style < 0.6:
            self._overwrite(rng, path)
        elif style < 0.6:
            self._cut(path, rng.randrange(size))
        else:
            self._flip(rng, path, 0, size)
        return self._met_by_the_next_process(rng)

    # Writes.

    def _witness(self, path: str, inode: Inode, offset: int, data: bytes) -> None:
        path = path.removesuffix(TEMPORARY)
        if path.endswith(WRITTEN_FILES) or (path.startswith(JOURNAL) and offset):
            before = inode.content.read(offset, len(data))
            before += bytes(len(data) - len(before))
            self._writes.append(RememberedWrite(path, inode, offset, before, data))

    def _lose_write(self, rng: random.Random, *, misdirect: bool) -> Heal | None:
        flushes = proven_flushes(self._disk)
        proven = {(place.path, place.start) for place in flushes}
        candidates = [write for write in self._writes if self._can_be_lost(write, proven)]
        if not candidates or self.node.retired:
            return None
        write = rng.choice(candidates)
        places = [
            (path, rng.randrange(len(self._disk.volume.file(path).content)))
            for path in self._files(*WRITTEN_FILES)
        ] + [(place.path, place.start) for place in flushes[-20:]]
        self._put(write.path, write.offset, write.before, f"lost {len(write.after)} bytes")
        if misdirect:
            path, at = rng.choice(places)
            at = at // SECTOR_BYTES * SECTOR_BYTES
            room = next((p.end - p.start for p in flushes if (p.path, p.start) == (path, at)), None)
            self._put(path, at, write.after[:room], "got what was meant for elsewhere")
        return self._met_by_the_next_process(rng)

    def _lose_file(self, rng: random.Random) -> Heal | None:
        """Remove a file.

        A journal file qualifies only if a later one has a durable name, which reveals the gap.
        """
        files = self._files(*WRITTEN_FILES, CHECKPOINT)
        journal = journal_files(self._disk)
        if journal:
            named = self._disk.volume.directory(JOURNAL).durable
            newest = max(
                (path for path in journal if path.removeprefix(JOURNAL) in named), default=""
            )
            files += [path for path in journal if path < newest]
        if rng.random() < STATE_ROT_PROBABILITY:
            files += self._files(*STATE_FILES)
        if not files or self.node.retired:
            return None
        return self._remove(rng, rng.choice(files))

    def _remove(self, rng: random.Random, path: str) -> Heal:
        directory, name = self._disk.volume.parent(path)
        directory.lose(name)
        self._tell(path, "is gone")
        return self._met_by_the_next_process(rng)

    def _can_be_lost(self, write: RememberedWrite, proven: set[tuple[str, int]]) -> bool:
        """Return whether the write is still on the platter and, in the journal, proven durable."""
        try:
            inode = self._disk.volume.file(write.path)
        except OSError:
            return False
        length = len(write.after)
        return (
            inode is write.inode
            and inode.content.read(write.offset, length) == write.after
            and inode.durable.read(write.offset, length) == write.after
            and (not write.path.startswith(JOURNAL) or (write.path, write.offset) in proven)
        )

    def _met_by_the_next_process(self, rng: random.Random) -> Heal:
        node, cluster = self.node, self._cluster
        node.rotten = True
        seen_at_once = rng.random() < SEEN_AT_ONCE_PROBABILITY
        power_cut = rng.random() < 0.5

        def heal() -> None:
            if seen_at_once and node.life is not None:
                cluster.kill(node, power_cut=power_cut)
            if node.life is None:
                cluster.start(node)

        return heal
