"""Decides the changes of the registry, as pure functions of its state.

A schema is parsed and checked before its decision, against an earlier state. `basis_of` collects
everything of a state that such a check reads. The decision raises `Outdated` unless its own state
gives the same inputs, so a version is added only if it was checked against exactly its predecessors.
Ids and version numbers are chosen here, where commands run one at a time.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

from replication.runtime.machine import Decision
from streamlog.model import shares
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.subjects import (
    ALL_SUBJECTS,
    ENTRY_BYTES,
    NUMBER_MAX,
    REGISTRY_BYTES_MAX,
    VERSIONS_MAX,
)
from streamlog.registry import lookups
from streamlog.registry.state import Content, Entry, State, Version
from streamlog.registry.v1.registry_pb2 import RegistryChange, RegistrySnapshot, StoredConfig
from streamlog.v1 import schema_service_pb2 as pb

_READ_ONLY: Final = (pb.SUBJECT_MODE_READONLY, pb.SUBJECT_MODE_READONLY_OVERRIDE)
_REFERRERS_NAMED_MAX: Final = 5
_SETTINGS: Final = tuple(pb.SubjectConfig.DESCRIPTOR.fields_by_name)


class Outdated(Exception):
    """The state has changed since a schema was checked against it. Nothing was stored."""


class Basis(NamedTuple):
    """The parts of the registry's state that the check of a proposed schema has read."""

    source: lookups.Source
    config: pb.SubjectConfig
    versions: list[Version]
    """All versions of the subject, including the soft-deleted ones."""
    entries: list[Entry | None]
    """The schemas of `versions`. They are compared too, because an import can reuse a freed id."""


def basis_of(state: State, subject: str, schema: pb.Schema, *, imported_id: int = 0) -> Basis:
    """Collect what the check of a registration or an import reads from the state.

    Raises the errors of `proposed_source`.
    """
    versions = state.versions_of(subject, include_deleted=True)
    return Basis(
        lookups.proposed_source(state, schema, include_deleted=bool(imported_id)),
        state.effective_config(subject),
        versions,
        [state.schemas.get(each) for each in (imported_id, *(v.schema_id for v in versions))],
    )


def register(
    asked: pb.RegisterSchemaRequest, basis: Basis, content: Content, user: str, state: State
) -> Decision[RegistryChange]:
    """Add a schema that has passed its compatibility check as the subject's next version.

    Raises `Outdated` if the state has changed since that check.
    """
    if basis_of(state, asked.subject, asked.schema) != basis:
        raise Outdated
    check_mode(state, asked.subject, "register a schema", pb.SUBJECT_MODE_READWRITE)
    schema_id = state.id_of(content) or state.last_schema_id + 1
    version = Version(asked.subject, _next_number(basis), schema_id, False, user)
    response = pb.RegisterSchemaResponse(version=version.message(), created=True)
    return Decision(_added(state, basis, version, content), response)


def import_version(
    asked: pb.ImportSchemaRequest, basis: Basis, content: Content, user: str, state: State
) -> Decision[RegistryChange]:
    """Add a version with a given schema id. If that id exists, its schema must equal `content`."""
    subject, schema_id = asked.subject, asked.schema_id
    if basis_of(state, subject, asked.schema, imported_id=schema_id) != basis:
        raise Outdated
    entry = state.schemas.get(schema_id)
    for each in basis.versions if entry is not None and entry.content == content else ():
        is_meant = each.number == asked.version if asked.version else each.deleted == asked.deleted
        if is_meant and each.schema_id == schema_id:
            return Decision((), pb.ImportSchemaResponse(version=each.message()))
    check_mode(state, subject, "import a schema with its id", pb.SUBJECT_MODE_IMPORT)
    if entry is not None and entry.content != content:
        raise _conflict(f"the id {schema_id} belongs to another schema")
    if (taken := state.versions.get((subject, asked.version))) is not None:
        raise _conflict(
            f"version {taken.number} of subject {subject!r} has the id {taken.schema_id},"
            f" not {schema_id}"
        )
    number = asked.version or _next_number(basis)
    version = Version(subject, number, schema_id, asked.deleted, user)
    response = pb.ImportSchemaResponse(version=version.message(), created=True)
    return Decision(_added(state, basis, version, content), response)


def delete(
    asked: pb.DeleteSubjectVersionsRequest, state: State, may_see: Callable[[str], bool]
) -> Decision[RegistryChange]:
    """Delete one version or the whole subject, softly or permanently.

    `may_see` says whether an error may name another subject to the caller.
    """
    subject = asked.subject
    doomed = _to_delete(state, asked)
    check_mode(state, subject, "delete", pb.SUBJECT_MODE_READWRITE, pb.SUBJECT_MODE_IMPORT)
    _check_unreferenced(state, doomed, may_see, permanent=asked.permanent)
    if asked.permanent:
        records = [RegistryChange(version_removed=each.message()) for each in doomed]
        gone = dict.fromkeys(doomed)
        records += [
            RegistryChange(schema_removed=schema_id)
            for schema_id in dict.fromkeys(each.schema_id for each in doomed)
            if all(use in gone for use in state.uses_of(schema_id))
        ]
    else:
        marked = (each._replace(deleted=True) for each in doomed)
        records = [RegistryChange(version_stored=each.stored()) for each in marked]
    if not asked.HasField("version") and state.configs.get(subject) is not None:
        records.append(RegistryChange(config_stored=StoredConfig(subject=subject)))
    numbers = [each.number for each in doomed]
    response = pb.DeleteSubjectVersionsResponse(versions=numbers)
    return Decision(() if asked.validate_only else tuple(records), response)


def configure(
    asked: pb.AlterSubjectConfigRequest, user: str, state: State
) -> Decision[RegistryChange]:
    """Change the settings of a subject, or the defaults."""
    subject, wanted = asked.subject, asked.set
    _check_settings(asked)
    previous, own = state.own_config(subject), state.own_config(subject)
    for name in asked.unset:
        own.ClearField(name)
    own.MergeFrom(wanted)
    stored = StoredConfig(subject=subject, config=own, user=user)
    after = state._replace(configs=state.configs.with_item(stored))
    effective = after.effective_config(subject)
    response = pb.AlterSubjectConfigResponse(own=own, effective=effective)
    if own == previous:
        return Decision((), response)
    if own.mode == previous.mode and effective.mode in _READ_ONLY:
        check_mode(state, subject, "change settings", pb.SUBJECT_MODE_READWRITE)
    if wanted.mode == pb.SUBJECT_MODE_IMPORT and not asked.force:
        _check_empty(state, subject)
    if not previous.ByteSize() and subject != ALL_SUBJECTS:
        _check_room(state, user, ENTRY_BYTES)
    return Decision((RegistryChange(config_stored=stored),), response)


def restore(piece: RegistrySnapshot, state: State) -> Decision[RegistryChange]:
    """Add the schemas, versions and settings in a piece of a backup that the registry lacks.

    The modes of the subjects are ignored. A piece has at most one schema, with its versions. Raises
    StreamlogError if the piece contradicts the state.
    """
    entries, versions = list(map(Entry.of, piece.schemas)), list(map(Version.of, piece.versions))
    used = list(dict.fromkeys(each.schema_id for each in versions))
    if len(entries) > 1 or used != [each.schema_id for each in entries]:
        raise StreamlogError(
            Reason.INVALID_REQUEST, "a piece must have one schema and its versions"
        )
    if conflict := conflict_of(piece, state):
        raise StreamlogError(Reason.INVALID_REQUEST, conflict)
    records = []
    for entry in entries:
        if state.schemas.get(entry.schema_id) is None:
            for each in entry.content.references:
                lookups.version_of(state, each.subject, each.version, include_deleted=True)
            _check_room(state, entry.user, entry.content.size_bytes() + ENTRY_BYTES * len(versions))
            records.append(RegistryChange(schema_added=entry.stored()))
    new = (each for each in versions if state.versions.get(each.key) is None)
    records += (RegistryChange(version_stored=each.stored()) for each in new)
    records += (
        RegistryChange(config_stored=each)
        for each in piece.configs
        if state.configs.get(each.subject) is None
    )
    if (last := piece.last_schema_id) > max([state.last_schema_id, *used]):
        # Records may still name a deleted schema, so its id must not be given to another.
        records += (
            RegistryChange(schema_added={"schema_id": last}),
            RegistryChange(schema_removed=last),
        )
    return Decision(tuple(records), None)


def conflict_of(saved: RegistrySnapshot, state: State) -> str:
    """Return why the registry cannot take these schemas and versions of a backup, or ""."""
    for entry in map(Entry.of, saved.schemas):
        if (present := state.schemas.get(entry.schema_id)) and present.content != entry.content:
            return f"the registry has another schema with the id {entry.schema_id}"
    for version in map(Version.of, saved.versions):
        if (known := state.versions.get(version.key)) and known.schema_id != version.schema_id:
            return (
                f"the registry has another version {version.number} of subject {version.subject!r}"
            )
    return ""


def check_number(asked: pb.RegisterSchemaRequest, basis: Basis) -> None:
    """Raise INVALID_SCHEMA if the request names a version number other than the subject's next one."""
    if asked.version not in (0, number := _next_number(basis)):
        raise StreamlogError(
            Reason.INVALID_SCHEMA,
            f"the schema cannot become version {asked.version} of subject {asked.subject!r},"
            f" because its next version is {number}; another client may have changed the subject",
        )


def check_mode(state: State, subject: str, action: str, *allowed: pb.SubjectMode) -> None:
    """Raise WRONG_SUBJECT_MODE unless the subject is in one of the modes that allow the action."""
    if (mode := state.effective_config(subject).mode) not in allowed:
        has, needs = (_mode_name(mode), _mode_name(allowed[0]))
        is_own = subject != ALL_SUBJECTS and state.own_config(subject).mode == mode
        raise StreamlogError(
            Reason.WRONG_SUBJECT_MODE,
            f"{f'subject {subject!r}' if is_own else 'the registry'} is in the mode {has};"
            f" to {action}, set the mode {needs} first",
            {"subject": subject, "mode": has},
        )


def _mode_name(mode: pb.SubjectMode) -> str:
    return pb.SubjectMode.Name(mode).removeprefix("SUBJECT_MODE_")


def _next_number(basis: Basis) -> int:
    return basis.versions[-1].number + 1 if basis.versions else 1


def _added(
    state: State, basis: Basis, version: Version, content: Content
) -> tuple[RegistryChange, ...]:
    """Return the records that add the version, and its schema if that is new."""
    if len(basis.versions) >= VERSIONS_MAX:
        raise _full(
            f"subject {version.subject!r} has {VERSIONS_MAX:,} versions, which is the limit;"
            " delete old versions permanently"
        )
    if max(version.schema_id, version.number) > NUMBER_MAX:
        raise _full(f"an id or a version number would exceed {NUMBER_MAX:,}, which is the limit")
    stored = RegistryChange(version_stored=version.stored())
    if state.schemas.get(version.schema_id) is not None:
        _check_room(state, version.user, ENTRY_BYTES)
        return (stored,)
    lookups.check_size(content.text)  # The canonical form may be longer than the request's.
    _check_room(state, version.user, ENTRY_BYTES + content.size_bytes())
    entry = Entry(version.schema_id, content, version.user)
    return RegistryChange(schema_added=entry.stored()), stored


def _check_room(state: State, user: str, size_bytes: int) -> None:
    used, held = sum(state.holdings.values()), state.holdings.get(user, 0)
    if size_bytes > shares.room(REGISTRY_BYTES_MAX, used, held):
        raise _full(
            f"the registry holds {used:,} of {REGISTRY_BYTES_MAX:,} bytes, and has no room for"
            f" {size_bytes:,} more{shares.explain(user, held)}; delete unused subjects permanently"
        )


def _to_delete(state: State, asked: pb.DeleteSubjectVersionsRequest) -> list[Version]:
    subject, what = asked.subject, f"subject {asked.subject!r}"
    if asked.HasField("version"):
        hidden = asked.permanent or asked.version != lookups.LATEST
        named = [lookups.version_of(state, subject, asked.version, include_deleted=hidden)]
        what = f"version {named[0].number} of {what}"
    else:
        named = lookups.versions_of(state, subject, include_deleted=True)
    version = str(named[0].number) if asked.HasField("version") else ""
    live = [each for each in named if not each.deleted]
    if asked.permanent and live:
        why = f"{what} must be soft-deleted before it can be deleted permanently"
        raise StreamlogError(Reason.NOT_SOFT_DELETED, why, {"subject": subject, "version": version})
    if not asked.permanent and not live:
        why = f"{what} is already soft-deleted; to remove it, delete it permanently"
        raise StreamlogError(
            Reason.ALREADY_SOFT_DELETED, why, {"subject": subject, "version": version}
        )
    return named if asked.permanent else live


def _check_unreferenced(
    state: State, doomed: list[Version], may_see: Callable[[str], bool], *, permanent: bool
) -> None:
    """Refuse to delete a version that a remaining version needs.

    A soft-deleted version still decodes old records, so it prevents a permanent deletion.
    """
    gone = dict.fromkeys(doomed)
    for version in doomed:
        users = [
            use
            for schema_id in state.referrers_of(version)
            for use in state.uses_of(schema_id)
            if use not in gone and (permanent or not use.deleted)
        ]
        if not users:
            continue
        names = [
            f"version {use.number} of subject {use.subject!r} (id {use.schema_id})"
            if may_see(use.subject)
            else f"a version that you may not describe (id {use.schema_id})"
            for use in users[:_REFERRERS_NAMED_MAX]
        ]
        more = f" and {len(users) - len(names):,} more" if len(users) > len(names) else ""
        raise StreamlogError(
            Reason.SCHEMA_REFERENCED,
            f"other schemas refer to version {version.number} of subject {version.subject!r}; first"
            f"{' permanently' if permanent else ''} delete {', '.join(names)}{more}",
            {"schema_id": str(users[0].schema_id)},
        )


def _check_settings(asked: pb.AlterSubjectConfigRequest) -> None:
    for name, value, allowed in (
        ("compatibility", asked.set.compatibility, pb.CompatibilityLevel.values()),
        ("mode", asked.set.mode, pb.SubjectMode.values()),
    ):
        if value not in allowed:
            why = f"{name} is {value}; allowed are 0 to {max(allowed)}"
            raise StreamlogError(Reason.INVALID_REQUEST, why)
    for name in asked.unset:
        if name not in _SETTINGS:
            why = f"unset has {name[:50]!r}; allowed are {', '.join(_SETTINGS)}"
            raise StreamlogError(Reason.INVALID_REQUEST, why)


def _check_empty(state: State, subject: str) -> None:
    if state.effective_config(subject).mode == pb.SUBJECT_MODE_IMPORT:
        return
    is_all = subject == ALL_SUBJECTS
    if any(not each.deleted for each in (state.versions if is_all else state.versions_of(subject))):
        raise StreamlogError(
            Reason.WRONG_SUBJECT_MODE,
            f"{'the registry' if is_all else f'subject {subject!r}'} already has versions, whose ids"
            " may conflict with imported ones; delete them, or force the mode IMPORT",
            {"subject": subject},
        )


def _conflict(why: str) -> StreamlogError:
    return StreamlogError(Reason.SCHEMA_CONFLICT, f"{why}; delete it permanently before the import")


def _full(why: str) -> StreamlogError:
    return StreamlogError(Reason.REGISTRY_FULL, why)
