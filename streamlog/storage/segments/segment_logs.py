"""Defines where the logs of a node's Raft groups are stored, and creates and opens them.

    groups/<group id, 16 hex digits>/<generation, 8 hex digits>/             segments
    groups/<group id, 16 hex digits>/<generation, 8 hex digits>.snapshot     state machine snapshot
    groups/<group id, 16 hex digits>/<generation, 8 hex digits>.history/     cleaned records
    groups/<group id, 16 hex digits>/<generation, 8 hex digits>.installing/  install in progress

Generation 1 is the log that was created on this node, and each snapshot install takes the next
number. The journal and the checkpoint determine which generation is valid. The directory's content
never does.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from replication.errors import LogCorrupt
from replication.ports import Disk
from replication.types import GroupCreation, GroupId, LogPosition, Position, Term
from streamlog.storage.entry_codec import BatchEntryCodec, topic_id_for_frames
from streamlog.storage.sealed_file import DamagedFile
from streamlog.storage.segments.log_recovery import open_log
from streamlog.storage.segments.segment_directory import SegmentDirectory
from streamlog.storage.segments.segment_file import (
    SEGMENT_SUFFIX,
    SegmentCheckpoint,
    SegmentIdentity,
    file_name,
    parse_file_name,
)
from streamlog.storage.segments.segment_log import EMPTY_LOG, SegmentLog
from streamlog.storage.segments.segment_resources import SegmentResources, SegmentSettings
from streamlog.storage.segments.segment_scan import scan_segment

GROUPS_DIRECTORY: Final = "groups"
_INSTALLING_SUFFIX: Final = ".installing"
HISTORY_SUFFIX: Final = ".history"
"""The name of a history's directory is that of its log's directory with this suffix."""


@dataclass(frozen=True, slots=True)
class SegmentLogFactory:
    """Creates and opens the segment logs of a node, with the resources that they share."""

    resources: SegmentResources
    cluster_id: int
    codec: BatchEntryCodec
    settings_of: Callable[[GroupCreation], SegmentSettings]
    """Returns a log's settings. It is called at every append, so it must be a cheap lookup."""

    @property
    def disk(self) -> Disk:
        """The node's disk."""
        return self.resources.disk

    def identity(self, creation: GroupCreation) -> SegmentIdentity:
        """Return the identity in the header of each of the group's segment files."""
        return SegmentIdentity(
            self.cluster_id, topic_id_for_frames(creation), creation.partition, creation.group_id
        )

    async def create(
        self,
        creation: GroupCreation,
        directory: str,
        *,
        start: LogPosition = EMPTY_LOG,
        log_state: bytes | None = None,
    ) -> SegmentLog:
        """Create an empty log. See `SegmentLog.create`."""
        segment_directory = self._directory(creation, directory)
        return await SegmentLog.create(segment_directory, start=start, log_state=log_state)

    async def open(
        self,
        creation: GroupCreation,
        directory: str,
        *,
        start: LogPosition,
        checkpoint: SegmentCheckpoint,
    ) -> SegmentLog:
        """Open an existing log, as far as the checkpoint says that it is fsynced. See `log_recovery`."""
        return await open_log(self._directory(creation, directory), start, checkpoint)

    def _directory(self, creation: GroupCreation, path: str) -> SegmentDirectory:
        settings = partial(self.settings_of, creation)
        return SegmentDirectory(
            self.resources, path, self.identity(creation), settings, creation.slot_bits
        )

    async def find_checkpoint_at(
        self,
        creation: GroupCreation,
        directory: str,
        durable_checkpoint: SegmentCheckpoint,
        end: Position,
        log_start_positions: Sequence[LogPosition],
    ) -> SegmentCheckpoint:
        """Find the segment and the byte position of `end`, and return them as a `SegmentCheckpoint`.

        `end` must be an entry boundary at or below the checkpoint `durable_checkpoint`. If it is lower, and is not
        one of the log's `log_start_positions`, its segment file is scanned. Raises LogCorrupt or OSError.
        """
        for start in log_start_positions:
            # The log is empty, and its last segment may have been deleted with the older ones.
            if end == start.end:
                return SegmentCheckpoint(start, end, 0)
        if end >= durable_checkpoint.end.end:
            return durable_checkpoint
        names = await self.disk.list_directory(directory)
        bases_and_suffixes = [
            base_and_suffix
            for base_and_suffix in map(parse_file_name, names)
            if base_and_suffix is not None
        ]
        segment_bases = [
            base for base, suffix in bases_and_suffixes if suffix == SEGMENT_SUFFIX and base < end
        ]
        if not segment_bases:
            raise LogCorrupt(
                creation.group_id, directory, f"no segment holds log position {end - 1}"
            )
        base = max(segment_bases)
        terms = [0]
        file = await self.disk.open(
            f"{directory}/{file_name(base, SEGMENT_SUFFIX)}", writable=False
        )
        try:
            scanned_segment = await scan_segment(
                file,
                self.identity(creation),
                base,
                interval=self.settings_of(creation).index_interval_bytes,
                stop_offset=end,
                visit=lambda header, _: terms.append(header.term),
            )
        except DamagedFile as error:
            raise LogCorrupt(creation.group_id, error.path, error.detail) from error
        finally:
            await file.close()
        return SegmentCheckpoint(
            LogPosition(Term(terms[-1]), end), Position(base), scanned_segment.position
        )


def group_directory(group_id: GroupId) -> str:
    """Return the directory of a Raft group."""
    return f"{GROUPS_DIRECTORY}/{group_id:016x}"


def log_directory(group_id: GroupId, generation: int) -> str:
    """Return the directory of a Raft group's segment files. Each snapshot install raises `generation`."""
    return f"{group_directory(group_id)}/{generation:08x}"


def staging_directory(group_id: GroupId, generation: int) -> str:
    """Return the directory into which a snapshot install writes the received log until it is complete."""
    return log_directory(group_id, generation) + _INSTALLING_SUFFIX


def snapshot_path(group_id: GroupId, generation: int) -> str:
    """Return the path of a Raft group's snapshot file. Each snapshot install raises `generation`."""
    return log_directory(group_id, generation) + ".snapshot"


def history_directory(group_id: GroupId, generation: int) -> str:
    """Return the directory of a Raft group's history files. Each snapshot install raises `generation`."""
    return log_directory(group_id, generation) + HISTORY_SUFFIX


def parse_group_directory(name: str) -> GroupId | None:
    """Return the group id for a name in the `groups` directory, or None for any other name."""
    try:
        return GroupId(int(name, 16)) if len(name) == 16 else None
    except ValueError:
        return None


def names_of_other_generations(names: Sequence[str], generation: int) -> list[str]:
    """Return the entries of a Raft group's directory that do not belong to its log of this generation.

    They are left from logs that a snapshot install has replaced, or from unfinished installs. `names`
    is the listing of the directory.
    """
    stale_names: list[str] = []
    for name in names:
        stem = (
            name.removesuffix(".snapshot")
            .removesuffix(_INSTALLING_SUFFIX)
            .removesuffix(HISTORY_SUFFIX)
        )
        try:
            is_other_generation = len(stem) == 8 and int(stem, 16) != generation
        except ValueError:
            continue
        if is_other_generation or name.endswith(_INSTALLING_SUFFIX):
            stale_names.append(name)
    return stale_names
