"""Decides the changes of the registry, as pure functions of its state.

A schema is parsed and checked before its decision, against an earlier state. `collect_compatibility_inputs` collects
everything of a state that such a check reads. The decision raises `CompatibilityCheckOutdated` unless its own state
gives the same inputs, so a version is added only if it was checked against exactly its predecessors.
Ids and version numbers are chosen here, where commands run one at a time.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

from replication.runtime.machine import CommandDecision
from streamlog.model import shares
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.subjects import (
    ALL_SUBJECTS,
    ENTRY_OVERHEAD_BYTES,
    ID_AND_VERSION_MAX,
    REGISTRY_BYTES_MAX,
    VERSIONS_MAX,
)
from streamlog.registry import lookups
from streamlog.registry.state import (
    RegistrySchemaEntry,
    RegistryState,
    RegistryVersionEntry,
    SchemaContent,
)
from streamlog.registry.v1.registry_pb2 import RegistryChange, RegistrySnapshot, StoredConfig
from streamlog.v1 import schema_service_pb2 as pb

_READ_ONLY_MODES: Final = (pb.SUBJECT_MODE_READONLY, pb.SUBJECT_MODE_READONLY_OVERRIDE)
_REFERRERS_NAMED_MAX: Final = 5
_SETTING_NAMES: Final = tuple(pb.SubjectConfig.DESCRIPTOR.fields_by_name)


class CompatibilityCheckOutdated(Exception):
    """The registry changed while a new schema was being checked against it. Nothing was stored."""


class CompatibilityCheckInputs(NamedTuple):
    """The registry data against which a new schema is checked for compatibility.

    It is compared again at the commit, to detect a change in between.
    """

    source: lookups.SchemaWithReferences
    config: pb.SubjectConfig
    versions: list[RegistryVersionEntry]
    """All versions of the subject, including the soft-deleted ones."""
    entries: list[RegistrySchemaEntry | None]
    """The schemas of `versions`. They are compared too, because an import can reuse a freed id."""


def collect_compatibility_inputs(
    state: RegistryState, subject: str, schema: pb.Schema, *, imported_id: int = 0
) -> CompatibilityCheckInputs:
    """Return the subject's settings and versions, and the references, needed to check a new schema.

    Raises the errors of `resolve_proposed_schema`.
    """
    versions = state.versions_of(subject, include_deleted=True)
    return CompatibilityCheckInputs(
        lookups.resolve_proposed_schema(state, schema, include_deleted=bool(imported_id)),
        state.effective_config(subject),
        versions,
        [state.schemas.get(each) for each in (imported_id, *(v.schema_id for v in versions))],
    )


def decide_registration(
    request: pb.RegisterSchemaRequest,
    inputs: CompatibilityCheckInputs,
    content: SchemaContent,
    user: str,
    state: RegistryState,
) -> CommandDecision[RegistryChange]:
    """Add a schema that has passed its compatibility check as the subject's next version.

    Raises `CompatibilityCheckOutdated` if the state has changed since that check.
    """
    if collect_compatibility_inputs(state, request.subject, request.schema) != inputs:
        raise CompatibilityCheckOutdated
    check_subject_mode(state, request.subject, "register a schema", pb.SUBJECT_MODE_READWRITE)
    schema_id = state.id_of(content) or state.last_schema_id + 1
    version = RegistryVersionEntry(
        request.subject, _next_version_number(inputs), schema_id, False, user
    )
    response = pb.RegisterSchemaResponse(version=version.to_proto(), created=True)
    return CommandDecision(_records_adding_version(state, inputs, version, content), response)


def decide_import(
    request: pb.ImportSchemaRequest,
    inputs: CompatibilityCheckInputs,
    content: SchemaContent,
    user: str,
    state: RegistryState,
) -> CommandDecision[RegistryChange]:
    """Return the records that add a version to a subject under the schema id that the caller chose.

    If that id exists already, its schema must equal `content`.
    """
    subject = request.subject
    schema_id = request.schema_id
    if (
        collect_compatibility_inputs(state, subject, request.schema, imported_id=schema_id)
        != inputs
    ):
        raise CompatibilityCheckOutdated
    entry = state.schemas.get(schema_id)
    for each in inputs.versions if entry is not None and entry.content == content else ():
        is_meant = (
            each.number == request.version if request.version else each.deleted == request.deleted
        )
        if is_meant and each.schema_id == schema_id:
            return CommandDecision((), pb.ImportSchemaResponse(version=each.to_proto()))
    check_subject_mode(state, subject, "import a schema with its id", pb.SUBJECT_MODE_IMPORT)
    if entry is not None and entry.content != content:
        raise _conflict_error(f"the id {schema_id} belongs to another schema")
    if (taken := state.versions.get((subject, request.version))) is not None:
        raise _conflict_error(
            f"version {taken.number} of subject {subject!r} has the id {taken.schema_id},"
            f" not {schema_id}"
        )
    number = request.version or _next_version_number(inputs)
    version = RegistryVersionEntry(subject, number, schema_id, request.deleted, user)
    response = pb.ImportSchemaResponse(version=version.to_proto(), created=True)
    return CommandDecision(_records_adding_version(state, inputs, version, content), response)


def decide_deletion(
    request: pb.DeleteSubjectVersionsRequest, state: RegistryState, may_see: Callable[[str], bool]
) -> CommandDecision[RegistryChange]:
    """Delete one version or the whole subject, softly or permanently.

    `may_see` says whether an error may name another subject to the caller.
    """
    subject = request.subject
    to_delete = _versions_to_delete(state, request)
    check_subject_mode(state, subject, "delete", pb.SUBJECT_MODE_READWRITE, pb.SUBJECT_MODE_IMPORT)
    _check_unreferenced(state, to_delete, may_see, permanent=request.permanent)
    if request.permanent:
        records = [RegistryChange(version_removed=each.to_proto()) for each in to_delete]
        gone = dict.fromkeys(to_delete)
        records += [
            RegistryChange(schema_removed=schema_id)
            for schema_id in dict.fromkeys(each.schema_id for each in to_delete)
            if all(use in gone for use in state.versions_with_schema(schema_id))
        ]
    else:
        marked = (each._replace(deleted=True) for each in to_delete)
        records = [RegistryChange(version_stored=each.to_stored()) for each in marked]
    if not request.HasField("version") and state.configs.get(subject) is not None:
        records.append(RegistryChange(config_stored=StoredConfig(subject=subject)))
    numbers = [each.number for each in to_delete]
    response = pb.DeleteSubjectVersionsResponse(versions=numbers)
    return CommandDecision(() if request.validate_only else tuple(records), response)


def decide_config_change(
    request: pb.AlterSubjectConfigRequest, user: str, state: RegistryState
) -> CommandDecision[RegistryChange]:
    """Return the records that change a subject's settings, or the registry's default settings."""
    subject = request.subject
    wanted = request.set
    _check_settings(request)
    previous = state.explicit_subject_config(subject)
    own = state.explicit_subject_config(subject)
    for name in request.unset:
        own.ClearField(name)
    own.MergeFrom(wanted)
    stored = StoredConfig(subject=subject, config=own, user=user)
    after = state._replace(configs=state.configs.with_item(stored))
    effective = after.effective_config(subject)
    response = pb.AlterSubjectConfigResponse(own=own, effective=effective)
    if own == previous:
        return CommandDecision((), response)
    if own.mode == previous.mode and effective.mode in _READ_ONLY_MODES:
        check_subject_mode(state, subject, "change settings", pb.SUBJECT_MODE_READWRITE)
    if wanted.mode == pb.SUBJECT_MODE_IMPORT and not request.force:
        _check_no_versions_before_import(state, subject)
    if not previous.ByteSize() and subject != ALL_SUBJECTS:
        _check_size_limit(state, user, ENTRY_OVERHEAD_BYTES)
    return CommandDecision((RegistryChange(config_stored=stored),), response)


def decide_restore(
    piece: RegistrySnapshot, state: RegistryState
) -> CommandDecision[RegistryChange]:
    """Return the records that add the missing schemas, versions and settings from part of a backup.

    `piece` has at most one schema, with its versions. Subject modes such as READONLY are ignored. Raises
    StreamlogError if the piece contradicts what the registry has.
    """
    entries = list(map(RegistrySchemaEntry.from_stored, piece.schemas))
    versions = list(map(RegistryVersionEntry.from_stored, piece.versions))
    used = list(dict.fromkeys(each.schema_id for each in versions))
    if len(entries) > 1 or used != [each.schema_id for each in entries]:
        raise StreamlogError(
            Reason.INVALID_REQUEST, "a piece must have one schema and its versions"
        )
    if conflict := describe_restore_conflict(piece, state):
        raise StreamlogError(Reason.INVALID_REQUEST, conflict)
    records = []
    for entry in entries:
        if state.schemas.get(entry.schema_id) is None:
            for each in entry.content.references:
                lookups.version_of(state, each.subject, each.version, include_deleted=True)
            _check_size_limit(
                state, entry.user, entry.content.size_bytes() + ENTRY_OVERHEAD_BYTES * len(versions)
            )
            records.append(RegistryChange(schema_added=entry.to_stored()))
    new = (each for each in versions if state.versions.get(each.key) is None)
    records += (RegistryChange(version_stored=each.to_stored()) for each in new)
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
    return CommandDecision(tuple(records), None)


def describe_restore_conflict(saved: RegistrySnapshot, state: RegistryState) -> str:
    """Return how a backup's schemas or versions contradict those in the registry, or "" if none do."""
    for entry in map(RegistrySchemaEntry.from_stored, saved.schemas):
        if (present := state.schemas.get(entry.schema_id)) and present.content != entry.content:
            return f"the registry has another schema with the id {entry.schema_id}"
    for version in map(RegistryVersionEntry.from_stored, saved.versions):
        if (known := state.versions.get(version.key)) and known.schema_id != version.schema_id:
            return (
                f"the registry has another version {version.number} of subject {version.subject!r}"
            )
    return ""


def check_requested_version(
    request: pb.RegisterSchemaRequest, inputs: CompatibilityCheckInputs
) -> None:
    """Raise INVALID_SCHEMA if the request names a version number other than the subject's next one."""
    if request.version not in (0, number := _next_version_number(inputs)):
        raise StreamlogError(
            Reason.INVALID_SCHEMA,
            f"the schema cannot become version {request.version} of subject {request.subject!r},"
            f" because its next version is {number}; another client may have changed the subject",
        )


def check_subject_mode(
    state: RegistryState, subject: str, action: str, *allowed: pb.SubjectMode
) -> None:
    """Raise WRONG_SUBJECT_MODE unless the subject's mode, such as READWRITE or IMPORT, is `allowed`.

    `action` names the refused action in the error message.
    """
    if (mode := state.effective_config(subject).mode) not in allowed:
        has = _mode_name(mode)
        needs = _mode_name(allowed[0])
        is_own = subject != ALL_SUBJECTS and state.explicit_subject_config(subject).mode == mode
        raise StreamlogError(
            Reason.WRONG_SUBJECT_MODE,
            f"{f'subject {subject!r}' if is_own else 'the registry'} is in the mode {has};"
            f" to {action}, set the mode {needs} first",
            {"subject": subject, "mode": has},
        )


def _mode_name(mode: pb.SubjectMode) -> str:
    return pb.SubjectMode.Name(mode).removeprefix("SUBJECT_MODE_")


def _next_version_number(inputs: CompatibilityCheckInputs) -> int:
    return inputs.versions[-1].number + 1 if inputs.versions else 1


def _records_adding_version(
    state: RegistryState,
    inputs: CompatibilityCheckInputs,
    version: RegistryVersionEntry,
    content: SchemaContent,
) -> tuple[RegistryChange, ...]:
    """Return the records that add the version, and its schema if that is new."""
    if len(inputs.versions) >= VERSIONS_MAX:
        raise _registry_full_error(
            f"subject {version.subject!r} has {VERSIONS_MAX:,} versions, which is the limit;"
            " delete old versions permanently"
        )
    if max(version.schema_id, version.number) > ID_AND_VERSION_MAX:
        raise _registry_full_error(
            f"an id or a version number would exceed {ID_AND_VERSION_MAX:,}, which is the limit"
        )
    stored = RegistryChange(version_stored=version.to_stored())
    if state.schemas.get(version.schema_id) is not None:
        _check_size_limit(state, version.user, ENTRY_OVERHEAD_BYTES)
        return (stored,)
    lookups.check_size(content.text)  # The canonical form may be longer than the request's.
    _check_size_limit(state, version.user, ENTRY_OVERHEAD_BYTES + content.size_bytes())
    entry = RegistrySchemaEntry(version.schema_id, content, version.user)
    return RegistryChange(schema_added=entry.to_stored()), stored


def _check_size_limit(state: RegistryState, user: str, size_bytes: int) -> None:
    used = sum(state.bytes_by_user.values())
    held = state.bytes_by_user.get(user, 0)
    if size_bytes > shares.available_to_user(REGISTRY_BYTES_MAX, used, held):
        raise _registry_full_error(
            f"the registry holds {used:,} of {REGISTRY_BYTES_MAX:,} bytes, and has no room for"
            f" {size_bytes:,} more{shares.describe_user_share(user, held)}; delete unused subjects permanently"
        )


def _versions_to_delete(
    state: RegistryState, request: pb.DeleteSubjectVersionsRequest
) -> list[RegistryVersionEntry]:
    subject = request.subject
    what = f"subject {request.subject!r}"
    if request.HasField("version"):
        hidden = request.permanent or request.version != lookups.LATEST_VERSION
        named = [lookups.version_of(state, subject, request.version, include_deleted=hidden)]
        what = f"version {named[0].number} of {what}"
    else:
        named = lookups.versions_of(state, subject, include_deleted=True)
    version = str(named[0].number) if request.HasField("version") else ""
    live = [each for each in named if not each.deleted]
    if request.permanent and live:
        why = f"{what} must be soft-deleted before it can be deleted permanently"
        raise StreamlogError(Reason.NOT_SOFT_DELETED, why, {"subject": subject, "version": version})
    if not request.permanent and not live:
        why = f"{what} is already soft-deleted; to remove it, delete it permanently"
        raise StreamlogError(
            Reason.ALREADY_SOFT_DELETED, why, {"subject": subject, "version": version}
        )
    return named if request.permanent else live


def _check_unreferenced(
    state: RegistryState,
    to_delete: list[RegistryVersionEntry],
    may_see: Callable[[str], bool],
    *,
    permanent: bool,
) -> None:
    """Refuse to delete a version that a remaining version needs.

    A soft-deleted version still decodes old records, so it prevents a permanent deletion.
    """
    gone = dict.fromkeys(to_delete)
    for version in to_delete:
        users = [
            use
            for schema_id in state.referrers_of(version)
            for use in state.versions_with_schema(schema_id)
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


def _check_settings(request: pb.AlterSubjectConfigRequest) -> None:
    for name, value, allowed in (
        ("compatibility", request.set.compatibility, pb.CompatibilityLevel.values()),
        ("mode", request.set.mode, pb.SubjectMode.values()),
    ):
        if value not in allowed:
            why = f"{name} is {value}; allowed are 0 to {max(allowed)}"
            raise StreamlogError(Reason.INVALID_REQUEST, why)
    for name in request.unset:
        if name not in _SETTING_NAMES:
            why = f"unset has {name[:50]!r}; allowed are {', '.join(_SETTING_NAMES)}"
            raise StreamlogError(Reason.INVALID_REQUEST, why)


def _check_no_versions_before_import(state: RegistryState, subject: str) -> None:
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


def _conflict_error(why: str) -> StreamlogError:
    return StreamlogError(Reason.SCHEMA_CONFLICT, f"{why}; delete it permanently before the import")


def _registry_full_error(why: str) -> StreamlogError:
    return StreamlogError(Reason.REGISTRY_FULL, why)
