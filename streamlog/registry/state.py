"""The immutable, replicated state of the schema registry, and its state machine."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from itertools import takewhile
from operator import attrgetter
from typing import Final, NamedTuple

from replication.runtime.machine import CommandDecision, StateMachine
from replication.types import Position
from streamlog.model.sorted_items import SortedItems
from streamlog.model.subjects import ALL_SUBJECTS, ENTRY_OVERHEAD_BYTES
from streamlog.registry.v1.registry_pb2 import (
    RegistryChange,
    RegistrySnapshot,
    StoredConfig,
    StoredSchema,
    StoredVersion,
)
from streamlog.v1 import schema_service_pb2 as pb


class VersionReference(NamedTuple):
    """A schema's reference to a version of a subject, with the name that the schema uses for it."""

    name: str
    subject: str
    version: int


class SchemaContent(NamedTuple):
    """A schema's type, text and references. Registering equal contents gives the same id."""

    schema_type: pb.SchemaType
    text: str
    references: tuple[VersionReference, ...] = ()

    @classmethod
    def from_proto(cls, schema: pb.Schema) -> SchemaContent:
        """Build the content from a protobuf `Schema`."""
        references = (
            VersionReference(ref.name, ref.subject, ref.version) for ref in schema.references
        )
        return cls(schema.schema_type, schema.text, tuple(references))

    def to_proto(self) -> pb.Schema:
        """Return the content as a protobuf `Schema`."""
        references = (pb.SchemaReference(**reference._asdict()) for reference in self.references)
        return pb.Schema(schema_type=self.schema_type, text=self.text, references=references)

    def size_bytes(self) -> int:
        """Return the bytes that the schema counts toward the size limit of the registry."""
        name_bytes = sum(len(reference.name.encode()) for reference in self.references)
        return len(self.text.encode()) + name_bytes + ENTRY_OVERHEAD_BYTES * len(self.references)


class RegistrySchemaEntry(NamedTuple):
    """A registered schema with its id, and the user who is charged for its size."""

    schema_id: int
    content: SchemaContent
    user: str

    @classmethod
    def from_stored(cls, stored_schema: StoredSchema) -> RegistrySchemaEntry:
        """Build a registered schema from its stored protobuf form."""
        return cls(
            stored_schema.schema_id,
            SchemaContent.from_proto(stored_schema.schema),
            stored_schema.user,
        )

    def to_stored(self) -> StoredSchema:
        """Return the schema as the protobuf message for the registry's log and snapshots."""
        return StoredSchema(
            schema_id=self.schema_id, schema=self.content.to_proto(), user=self.user
        )


class RegistryVersionEntry(NamedTuple):
    """One version of a subject: its number, its schema's id, and the user who is charged for it."""

    subject: str
    number: int
    schema_id: int
    deleted: bool
    user: str

    @property
    def key(self) -> tuple[str, int]:
        """The subject and the number, which identify the version."""
        return self.subject, self.number

    @classmethod
    def from_stored(cls, stored_version: StoredVersion) -> RegistryVersionEntry:
        """Build a version from its stored protobuf form."""
        version = stored_version.version
        return cls(
            version.subject,
            version.version,
            version.schema_id,
            version.deleted,
            stored_version.user,
        )

    def to_proto(self) -> pb.SubjectVersion:
        """Return the version as clients see it."""
        return pb.SubjectVersion(
            subject=self.subject,
            version=self.number,
            schema_id=self.schema_id,
            deleted=self.deleted,
        )

    def to_stored(self) -> StoredVersion:
        """Return the version as the protobuf message for the registry's log and snapshots."""
        return StoredVersion(version=self.to_proto(), user=self.user)


class _ReferenceIndexEntry(NamedTuple):
    """An index entry which says that the schema `schema_id` refers to a version of a subject."""

    subject: str
    number: int
    schema_id: int


_BUILT_IN_CONFIG: Final = pb.SubjectConfig(
    compatibility=pb.COMPATIBILITY_LEVEL_BACKWARD, normalize=False, mode=pb.SUBJECT_MODE_READWRITE
)


class RegistryState(NamedTuple):
    """All schemas, versions and settings. A lookup by id or by version is a binary search.

    Invariant: every version names an existing schema, and every schema has a version.
    Invariant: every reference names an existing version, which was added before the schema that has
    the reference. References therefore form no cycle.
    Invariant: the fields after `configs` follow from those before them.
    """

    last_schema_id: int
    schemas: SortedItems[RegistrySchemaEntry]
    versions: SortedItems[RegistryVersionEntry]
    configs: SortedItems[StoredConfig]
    schemas_by_content: SortedItems[RegistrySchemaEntry]
    versions_by_schema: SortedItems[RegistryVersionEntry]
    reference_links: SortedItems[_ReferenceIndexEntry]
    bytes_by_user: Mapping[str, int]
    """The bytes that each user's schemas, versions and settings count toward the registry's size limit."""

    def schema_content_by_id(self, schema_id: int) -> SchemaContent:
        """Return the schema with this id, which must exist."""
        entry = self.schemas.get(schema_id)
        assert entry is not None
        return entry.content

    def id_of(self, content: SchemaContent) -> int | None:
        """Return the id of the schema with this type, text and references, or None.

        An import can store the same schema under several ids. The lowest is then returned.
        """
        entry = next(self.schemas_by_content.starting_at((content,)), None)
        return entry.schema_id if entry is not None and entry.content == content else None

    def versions_of(
        self, subject: str, *, include_deleted: bool = False
    ) -> list[RegistryVersionEntry]:
        """Return the subject's versions, oldest first."""
        subject_versions = takewhile(
            lambda version: version.subject == subject, self.versions.starting_at((subject,))
        )
        return [version for version in subject_versions if include_deleted or not version.deleted]

    def versions_with_schema(
        self, schema_id: int, start: tuple[str, int] = ("", 0)
    ) -> Iterator[RegistryVersionEntry]:
        """Iterate over the versions that have this schema, beginning at `start` (subject, number)."""
        versions_from_start = self.versions_by_schema.starting_at((schema_id, *start))
        return takewhile(lambda version: version.schema_id == schema_id, versions_from_start)

    def referrers_of(self, version: RegistryVersionEntry) -> Iterator[int]:
        """Iterate over the ids of the schemas that refer to this version directly."""
        key = version.key
        links = takewhile(
            lambda link: (link.subject, link.number) == key, self.reference_links.starting_at(key)
        )
        return (link.schema_id for link in links)

    def explicit_subject_config(self, subject: str) -> pb.SubjectConfig:
        """Return a copy of the settings that were set explicitly for a subject, without the defaults."""
        config = pb.SubjectConfig()
        if (stored_config := self.configs.get(subject)) is not None:
            config.CopyFrom(stored_config.config)
        return config

    def effective_config(self, subject: str) -> pb.SubjectConfig:
        """Return the settings that apply to a subject, with every field set."""
        config = pb.SubjectConfig()
        defaults = self.explicit_subject_config(ALL_SUBJECTS)
        for config_layer in (_BUILT_IN_CONFIG, defaults, self.explicit_subject_config(subject)):
            config.MergeFrom(config_layer)
        if defaults.mode == pb.SUBJECT_MODE_READONLY_OVERRIDE:
            config.mode = defaults.mode
        return config


Command = Callable[[RegistryState], CommandDecision[RegistryChange]]
"""A registry command: a function that takes the current state and decides which records to append.

It is a function of `decisions` with all arguments bound except the state.
"""


class RegistryMachine(StateMachine[RegistryState, Command, RegistryChange]):
    """The schema registry's replicated state machine, whose log is the topic `__schemas`."""

    def initial(self) -> RegistryState:
        return self.restore(b"")

    def decide(self, state: RegistryState, command: Command) -> CommandDecision[RegistryChange]:
        return command(state)

    def replay(
        self, state: RegistryState, record: RegistryChange, offset: Position
    ) -> RegistryState:
        match record.WhichOneof("kind"):
            case "schema_added":
                return _with_schema(state, RegistrySchemaEntry.from_stored(record.schema_added))
            case "schema_removed":
                return _without_schema(state, record.schema_removed)
            case "version_stored":
                return _with_version(state, RegistryVersionEntry.from_stored(record.version_stored))
            case "version_removed":
                removed_version = record.version_removed
                return _without_version(state, removed_version.subject, removed_version.version)
            case "config_stored":
                return _with_config(state, record.config_stored)
            case _:
                raise ValueError(f"the change at offset {offset} is of a newer version")

    def encode(self, record: RegistryChange) -> bytes:
        return record.SerializeToString(deterministic=True)

    def decode(self, data: bytes) -> RegistryChange:
        return RegistryChange.FromString(data)

    def snapshot(self, state: RegistryState) -> bytes:
        return RegistrySnapshot(
            last_schema_id=state.last_schema_id,
            schemas=map(RegistrySchemaEntry.to_stored, state.schemas),
            versions=map(RegistryVersionEntry.to_stored, state.versions),
            configs=state.configs,
        ).SerializeToString(deterministic=True)

    def restore(self, data: bytes) -> RegistryState:
        snapshot = RegistrySnapshot.FromString(data)
        schemas = list(map(RegistrySchemaEntry.from_stored, snapshot.schemas))
        versions = list(map(RegistryVersionEntry.from_stored, snapshot.versions))
        configs = list(map(_copy_config, snapshot.configs))
        bytes_by_user: dict[str, int] = {}
        for user, size_bytes in (
            *((schema.user, schema.content.size_bytes()) for schema in schemas),
            *((version.user, ENTRY_OVERHEAD_BYTES) for version in versions),
            *((config.user, ENTRY_OVERHEAD_BYTES) for config in configs),
        ):
            bytes_by_user[user] = bytes_by_user.get(user, 0) + size_bytes
        return RegistryState(
            snapshot.last_schema_id,
            SortedItems.of(attrgetter("schema_id"), schemas),
            SortedItems.of(attrgetter("subject", "number"), versions),
            SortedItems.of(attrgetter("subject"), configs),
            SortedItems.of(attrgetter("content", "schema_id"), schemas),
            SortedItems.of(attrgetter("schema_id", "subject", "number"), versions),
            SortedItems.of(
                tuple, (link for schema in schemas for link in _reference_index_entries(schema))
            ),
            bytes_by_user,
        )


def _copy_config(config: StoredConfig) -> StoredConfig:
    """Return a standalone copy of a subject's stored settings.

    The original is part of a larger protobuf message, and would keep all of that in memory.
    """
    return StoredConfig.FromString(config.SerializeToString())


def _reference_index_entries(entry: RegistrySchemaEntry) -> list[_ReferenceIndexEntry]:
    """Return one index entry for each subject version that the schema refers to, without duplicates."""
    links = (
        _ReferenceIndexEntry(ref.subject, ref.version, entry.schema_id)
        for ref in entry.content.references
    )
    return list(dict.fromkeys(links))


def _add_to_user_bytes(state: RegistryState, user: str, size_bytes: int) -> RegistryState:
    """Return the state with `size_bytes`, which may be negative, added to the user's usage."""
    bytes_by_user = dict(state.bytes_by_user)
    if user_bytes := bytes_by_user.pop(user, 0) + size_bytes:
        bytes_by_user[user] = user_bytes
    return state._replace(bytes_by_user=bytes_by_user)


def _with_schema(state: RegistryState, entry: RegistrySchemaEntry) -> RegistryState:
    reference_index = state.reference_links
    for index_entry in _reference_index_entries(entry):
        reference_index = reference_index.with_item(index_entry)
    return _add_to_user_bytes(state, entry.user, entry.content.size_bytes())._replace(
        last_schema_id=max(state.last_schema_id, entry.schema_id),
        schemas=state.schemas.with_item(entry),
        schemas_by_content=state.schemas_by_content.with_item(entry),
        reference_links=reference_index,
    )


def _without_schema(state: RegistryState, schema_id: int) -> RegistryState:
    entry = state.schemas.get(schema_id)
    reference_index = state.reference_links
    assert entry is not None
    for index_entry in _reference_index_entries(entry):
        reference_index = reference_index.without(index_entry)
    return _add_to_user_bytes(state, entry.user, -entry.content.size_bytes())._replace(
        schemas=state.schemas.without(entry),
        schemas_by_content=state.schemas_by_content.without(entry),
        reference_links=reference_index,
    )


def _with_version(state: RegistryState, version: RegistryVersionEntry) -> RegistryState:
    state = _without_version(state, version.subject, version.number)
    return _add_to_user_bytes(state, version.user, ENTRY_OVERHEAD_BYTES)._replace(
        versions=state.versions.with_item(version),
        versions_by_schema=state.versions_by_schema.with_item(version),
    )


def _without_version(state: RegistryState, subject: str, number: int) -> RegistryState:
    if (version := state.versions.get((subject, number))) is None:
        return state
    return _add_to_user_bytes(state, version.user, -ENTRY_OVERHEAD_BYTES)._replace(
        versions=state.versions.without(version),
        versions_by_schema=state.versions_by_schema.without(version),
    )


def _with_config(state: RegistryState, stored_config: StoredConfig) -> RegistryState:
    if (previous_config := state.configs.get(stored_config.subject)) is not None:
        state = _add_to_user_bytes(state, previous_config.user, -ENTRY_OVERHEAD_BYTES)
    if not stored_config.config.ByteSize():
        return state._replace(configs=state.configs.without(stored_config))
    state = _add_to_user_bytes(state, stored_config.user, ENTRY_OVERHEAD_BYTES)
    return state._replace(configs=state.configs.with_item(stored_config))
