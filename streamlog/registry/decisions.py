"""Decides the changes of the schema registry, as pure functions of its state.

A new schema is parsed and checked for compatibility before the decision, against an earlier state.
`collect_compatibility_inputs` collects all data that such a check reads. The decision raises
`CompatibilityCheckOutdated` unless the current state gives the same inputs, so a version is added
only if it was checked against exactly its predecessors.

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
        [
            state.schemas.get(schema_id)
            for schema_id in (imported_id, *(version.schema_id for version in versions))
        ],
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
    for existing_version in (
        inputs.versions if entry is not None and entry.content == content else ()
    ):
        is_requested_version = (
            existing_version.number == request.version
            if request.version
            else existing_version.deleted == request.deleted
        )
        if is_requested_version and existing_version.schema_id == schema_id:
            return CommandDecision((), pb.ImportSchemaResponse(version=existing_version.to_proto()))
    check_subject_mode(state, subject, "import a schema with its id", pb.SUBJECT_MODE_IMPORT)
    if entry is not None and entry.content != content:
        raise _conflict_error(f"the id {schema_id} belongs to another schema")
    if (conflicting_version := state.versions.get((subject, request.version))) is not None:
        raise _conflict_error(
            f"version {conflicting_version.number} of subject {subject!r} has the id {conflicting_version.schema_id},"
            f" not {schema_id}"
        )
    version_number = request.version or _next_version_number(inputs)
    version = RegistryVersionEntry(subject, version_number, schema_id, request.deleted, user)
    response = pb.ImportSchemaResponse(version=version.to_proto(), created=True)
    return CommandDecision(_records_adding_version(state, inputs, version, content), response)


def decide_deletion(
    request: pb.DeleteSubjectVersionsRequest, state: RegistryState, may_see: Callable[[str], bool]
) -> CommandDecision[RegistryChange]:
    """Delete one version or the whole subject, softly or permanently.

    `may_see` says whether an error may name another subject to the caller.
    """
    subject = request.subject
    versions_to_delete = _versions_to_delete(state, request)
    check_subject_mode(state, subject, "delete", pb.SUBJECT_MODE_READWRITE, pb.SUBJECT_MODE_IMPORT)
    _check_unreferenced(state, versions_to_delete, may_see, permanent=request.permanent)
    if request.permanent:
        records = [
            RegistryChange(version_removed=version.to_proto()) for version in versions_to_delete
        ]
        removed_versions = dict.fromkeys(versions_to_delete)
        records += [
            RegistryChange(schema_removed=schema_id)
            for schema_id in dict.fromkeys(version.schema_id for version in versions_to_delete)
            if all(version in removed_versions for version in state.versions_with_schema(schema_id))
        ]
    else:
        soft_deleted_versions = (version._replace(deleted=True) for version in versions_to_delete)
        records = [
            RegistryChange(version_stored=version.to_stored()) for version in soft_deleted_versions
        ]
    if not request.HasField("version") and state.configs.get(subject) is not None:
        records.append(RegistryChange(config_stored=StoredConfig(subject=subject)))
    version_numbers = [version.number for version in versions_to_delete]
    response = pb.DeleteSubjectVersionsResponse(versions=version_numbers)
    return CommandDecision(() if request.validate_only else tuple(records), response)


def decide_config_change(
    request: pb.AlterSubjectConfigRequest, user: str, state: RegistryState
) -> CommandDecision[RegistryChange]:
    """Return the records that change a subject's settings, or the registry's default settings."""
    subject = request.subject
    requested_config = request.set
    _check_settings(request)
    previous_config = state.explicit_subject_config(subject)
    explicit_config = state.explicit_subject_config(subject)
    for name in request.unset:
        explicit_config.ClearField(name)
    explicit_config.MergeFrom(requested_config)
    stored_config = StoredConfig(subject=subject, config=explicit_config, user=user)
    new_state = state._replace(configs=state.configs.with_item(stored_config))
    effective_config = new_state.effective_config(subject)
    response = pb.AlterSubjectConfigResponse(own=explicit_config, effective=effective_config)
    if explicit_config == previous_config:
        return CommandDecision((), response)
    if explicit_config.mode == previous_config.mode and effective_config.mode in _READ_ONLY_MODES:
        check_subject_mode(state, subject, "change settings", pb.SUBJECT_MODE_READWRITE)
    if requested_config.mode == pb.SUBJECT_MODE_IMPORT and not request.force:
        _check_no_versions_before_import(state, subject)
    if not previous_config.ByteSize() and subject != ALL_SUBJECTS:
        _check_size_limit(state, user, ENTRY_OVERHEAD_BYTES)
    return CommandDecision((RegistryChange(config_stored=stored_config),), response)


def decide_restore(
    backup_part: RegistrySnapshot, state: RegistryState
) -> CommandDecision[RegistryChange]:
    """Return the records that add the missing schemas, versions and settings from part of a backup.

    `backup_part` has at most one schema, with its versions. Subject modes such as READONLY are ignored.
    Raises StreamlogError if `backup_part` contradicts what the registry has.
    """
    entries = list(map(RegistrySchemaEntry.from_stored, backup_part.schemas))
    versions = list(map(RegistryVersionEntry.from_stored, backup_part.versions))
    used_schema_ids = list(dict.fromkeys(version.schema_id for version in versions))
    if len(entries) > 1 or used_schema_ids != [entry.schema_id for entry in entries]:
        raise StreamlogError(
            Reason.INVALID_REQUEST, "a piece must have one schema and its versions"
        )
    if conflict := describe_restore_conflict(backup_part, state):
        raise StreamlogError(Reason.INVALID_REQUEST, conflict)
    records = []
    for entry in entries:
        if state.schemas.get(entry.schema_id) is None:
            for reference in entry.content.references:
                lookups.version_of(
                    state, reference.subject, reference.version, include_deleted=True
                )
            _check_size_limit(
                state, entry.user, entry.content.size_bytes() + ENTRY_OVERHEAD_BYTES * len(versions)
            )
            records.append(RegistryChange(schema_added=entry.to_stored()))
    missing_versions = (version for version in versions if state.versions.get(version.key) is None)
    records += (RegistryChange(version_stored=version.to_stored()) for version in missing_versions)
    records += (
        RegistryChange(config_stored=config)
        for config in backup_part.configs
        if state.configs.get(config.subject) is None
    )
    if (last_schema_id := backup_part.last_schema_id) > max(
        [state.last_schema_id, *used_schema_ids]
    ):
        # Records may still name a deleted schema, so its id must not be given to another.
        records += (
            RegistryChange(schema_added={"schema_id": last_schema_id}),
            RegistryChange(schema_removed=last_schema_id),
        )
    return CommandDecision(tuple(records), None)


def describe_restore_conflict(backup: RegistrySnapshot, state: RegistryState) -> str:
    """Return how a backup's schemas or versions contradict those in the registry, or "" if none do."""
    for entry in map(RegistrySchemaEntry.from_stored, backup.schemas):
        if (
            existing_schema := state.schemas.get(entry.schema_id)
        ) and existing_schema.content != entry.content:
            return f"the registry has another schema with the id {entry.schema_id}"
    for version in map(RegistryVersionEntry.from_stored, backup.versions):
        if (
            existing_version := state.versions.get(version.key)
        ) and existing_version.schema_id != version.schema_id:
            return (
                f"the registry has another version {version.number} of subject {version.subject!r}"
            )
    return ""


def check_requested_version(
    request: pb.RegisterSchemaRequest, inputs: CompatibilityCheckInputs
) -> None:
    """Raise INVALID_SCHEMA if the request names a version number other than the subject's next one."""
    if request.version not in (0, next_version_number := _next_version_number(inputs)):
        raise StreamlogError(
            Reason.INVALID_SCHEMA,
            f"the schema cannot become version {request.version} of subject {request.subject!r},"
            f" because its next version is {next_version_number}; another client may have changed the subject",
        )


def check_subject_mode(
    state: RegistryState, subject: str, action: str, *allowed_modes: pb.SubjectMode
) -> None:
    """Raise WRONG_SUBJECT_MODE unless the subject's mode, such as READWRITE, is one of `allowed_modes`.

    `action` names the refused action in the error message.
    """
    if (mode := state.effective_config(subject).mode) not in allowed_modes:
        current_mode_name = _mode_name(mode)
        required_mode_name = _mode_name(allowed_modes[0])
        is_set_on_subject = (
            subject != ALL_SUBJECTS and state.explicit_subject_config(subject).mode == mode
        )
        raise StreamlogError(
            Reason.WRONG_SUBJECT_MODE,
            f"{f'subject {subject!r}' if is_set_on_subject else 'the registry'} is in the mode {current_mode_name};"
            f" to {action}, set the mode {required_mode_name} first",
            {"subject": subject, "mode": current_mode_name},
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
    version_change = RegistryChange(version_stored=version.to_stored())
    if state.schemas.get(version.schema_id) is not None:
        _check_size_limit(state, version.user, ENTRY_OVERHEAD_BYTES)
        return (version_change,)
    lookups.check_size(content.text)  # The canonical form may be longer than the request's.
    _check_size_limit(state, version.user, ENTRY_OVERHEAD_BYTES + content.size_bytes())
    entry = RegistrySchemaEntry(version.schema_id, content, version.user)
    return RegistryChange(schema_added=entry.to_stored()), version_change


def _check_size_limit(state: RegistryState, user: str, size_bytes: int) -> None:
    used_bytes = sum(state.bytes_by_user.values())
    user_bytes = state.bytes_by_user.get(user, 0)
    if size_bytes > shares.available_to_user(REGISTRY_BYTES_MAX, used_bytes, user_bytes):
        raise _registry_full_error(
            f"the registry holds {used_bytes:,} of {REGISTRY_BYTES_MAX:,} bytes, and has no room for"
            f" {size_bytes:,} more{shares.describe_user_share(user, user_bytes)}; delete unused subjects permanently"
        )


def _versions_to_delete(
    state: RegistryState, request: pb.DeleteSubjectVersionsRequest
) -> list[RegistryVersionEntry]:
    subject = request.subject
    target_label = f"subject {request.subject!r}"
    if request.HasField("version"):
        should_include_deleted = request.permanent or request.version != lookups.LATEST_VERSION
        requested_versions = [
            lookups.version_of(
                state, subject, request.version, include_deleted=should_include_deleted
            )
        ]
        target_label = f"version {requested_versions[0].number} of {target_label}"
    else:
        requested_versions = lookups.versions_of(state, subject, include_deleted=True)
    version_text = str(requested_versions[0].number) if request.HasField("version") else ""
    live_versions = [entry for entry in requested_versions if not entry.deleted]
    if request.permanent and live_versions:
        error_message = f"{target_label} must be soft-deleted before it can be deleted permanently"
        raise StreamlogError(
            Reason.NOT_SOFT_DELETED, error_message, {"subject": subject, "version": version_text}
        )
    if not request.permanent and not live_versions:
        error_message = (
            f"{target_label} is already soft-deleted; to remove it, delete it permanently"
        )
        raise StreamlogError(
            Reason.ALREADY_SOFT_DELETED,
            error_message,
            {"subject": subject, "version": version_text},
        )
    return requested_versions if request.permanent else live_versions


def _check_unreferenced(
    state: RegistryState,
    versions_to_delete: list[RegistryVersionEntry],
    can_describe_subject: Callable[[str], bool],
    *,
    permanent: bool,
) -> None:
    """Refuse to delete a version that a remaining version needs.

    A soft-deleted version still decodes old records, so it prevents a permanent deletion.
    """
    deleted_versions = dict.fromkeys(versions_to_delete)
    for version in versions_to_delete:
        referring_versions = [
            referrer
            for schema_id in state.referrers_of(version)
            for referrer in state.versions_with_schema(schema_id)
            if referrer not in deleted_versions and (permanent or not referrer.deleted)
        ]
        if not referring_versions:
            continue
        referrer_labels = [
            f"version {referrer.number} of subject {referrer.subject!r} (id {referrer.schema_id})"
            if can_describe_subject(referrer.subject)
            else f"a version that you may not describe (id {referrer.schema_id})"
            for referrer in referring_versions[:_REFERRERS_NAMED_MAX]
        ]
        more_suffix = (
            f" and {len(referring_versions) - len(referrer_labels):,} more"
            if len(referring_versions) > len(referrer_labels)
            else ""
        )
        raise StreamlogError(
            Reason.SCHEMA_REFERENCED,
            f"other schemas refer to version {version.number} of subject {version.subject!r}; first"
            f"{' permanently' if permanent else ''} delete {', '.join(referrer_labels)}{more_suffix}",
            {"schema_id": str(referring_versions[0].schema_id)},
        )


def _check_settings(request: pb.AlterSubjectConfigRequest) -> None:
    for name, value, allowed_values in (
        ("compatibility", request.set.compatibility, pb.CompatibilityLevel.values()),
        ("mode", request.set.mode, pb.SubjectMode.values()),
    ):
        if value not in allowed_values:
            error_message = f"{name} is {value}; allowed are 0 to {max(allowed_values)}"
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)
    for name in request.unset:
        if name not in _SETTING_NAMES:
            error_message = f"unset has {name[:50]!r}; allowed are {', '.join(_SETTING_NAMES)}"
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)


def _check_no_versions_before_import(state: RegistryState, subject: str) -> None:
    if state.effective_config(subject).mode == pb.SUBJECT_MODE_IMPORT:
        return
    is_whole_registry = subject == ALL_SUBJECTS
    if any(
        not version.deleted
        for version in (state.versions if is_whole_registry else state.versions_of(subject))
    ):
        raise StreamlogError(
            Reason.WRONG_SUBJECT_MODE,
            f"{'the registry' if is_whole_registry else f'subject {subject!r}'} already has versions, whose ids"
            " may conflict with imported ones; delete them, or force the mode IMPORT",
            {"subject": subject},
        )


def _conflict_error(reason: str) -> StreamlogError:
    return StreamlogError(
        Reason.SCHEMA_CONFLICT, f"{reason}; delete it permanently before the import"
    )


def _registry_full_error(error_message: str) -> StreamlogError:
    return StreamlogError(Reason.REGISTRY_FULL, error_message)
