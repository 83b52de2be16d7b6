"""Looks up subjects, versions and referenced schemas in the schema registry's state.

If one is missing or invalid, the functions raise the error that the client should get.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.subjects import (
    REFERENCE_NAME_CHARACTERS_MAX,
    REFERENCED_BYTES_MAX,
    REFERENCES_MAX,
    SCHEMA_BYTES_MAX,
    check_subject_name,
)
from streamlog.registry.state import (
    RegistryState,
    RegistryVersionEntry,
    SchemaContent,
    VersionReference,
)
from streamlog.v1 import schema_service_pb2 as pb

LATEST_VERSION: Final = 0
"""The version number that stands for a subject's latest version in a request."""


class SchemaWithReferences(NamedTuple):
    """A schema together with everything that it refers to, which is all that a parser needs."""

    content: SchemaContent
    referenced: tuple[tuple[tuple[str, int], SchemaContent], ...]
    """The referenced schemas by subject and version number, each after the schemas that it refers to."""


def versions_of(
    state: RegistryState, subject: str, *, include_deleted: bool = False
) -> list[RegistryVersionEntry]:
    """Return the subject's versions, oldest first. Raises UNKNOWN_SUBJECT if there are none."""
    if versions := state.versions_of(subject, include_deleted=include_deleted):
        return versions
    has_deleted_versions = bool(state.versions_of(subject, include_deleted=True))
    problem = "is soft-deleted" if has_deleted_versions else "does not exist"
    raise StreamlogError(
        Reason.UNKNOWN_SUBJECT, f"subject {subject!r} {problem}", {"subject": subject}
    )


def version_of(
    state: RegistryState, subject: str, version_number: int, *, include_deleted: bool = False
) -> RegistryVersionEntry:
    """Return a version, or the LATEST one. Raises UNKNOWN_SUBJECT or UNKNOWN_SUBJECT_VERSION."""
    version = state.versions.get((subject, version_number))
    if version is not None and (include_deleted or not version.deleted):
        return version
    latest_version = versions_of(state, subject, include_deleted=include_deleted)[-1]
    if version_number == LATEST_VERSION:
        return latest_version
    problem = "is soft-deleted" if version else "does not exist"
    raise StreamlogError(
        Reason.UNKNOWN_SUBJECT_VERSION,
        f"version {version_number} of subject {subject!r} {problem}; its latest version is {latest_version.number}",
        {"subject": subject, "version": str(version_number)},
    )


def resolve_stored_schema(state: RegistryState, schema_id: int) -> SchemaWithReferences:
    """Return a registered schema together with all schemas that it refers to."""
    content = state.schema_content_by_id(schema_id)
    return SchemaWithReferences(content, _collect_referenced_schemas(state, content))


def resolve_proposed_schema(
    state: RegistryState, schema: pb.Schema, *, include_deleted: bool = False
) -> SchemaWithReferences:
    """Check the type, size and references of a submitted schema, and load the schemas it refers to.

    The text is not parsed. With `include_deleted`, references to soft-deleted versions are allowed.
    Raises INVALID_SCHEMA, SCHEMA_TOO_LARGE or INVALID_SUBJECT_NAME.
    """
    content = SchemaContent.from_proto(schema)
    if not content.schema_type or content.schema_type not in pb.SchemaType.values():
        raise invalid_schema_error(
            f"its type is {content.schema_type}; give AVRO, PROTOBUF or JSON"
        )
    check_size(content.text)
    _check_reference_count(len(content.references))
    reference_names = [reference.name for reference in content.references]
    for name in reference_names:
        if not 0 < len(name) <= REFERENCE_NAME_CHARACTERS_MAX:
            raise invalid_schema_error(
                f"the name of a reference has {len(name):,} characters;"
                f" give 1 to {REFERENCE_NAME_CHARACTERS_MAX:,}"
            )
        if reference_names.count(name) > 1:
            raise invalid_schema_error(f"two of its references are named {name!r}; remove one")
    references = tuple(
        _resolve_reference(state, reference, include_deleted) for reference in content.references
    )
    content = content._replace(references=references)
    resolved_schema = SchemaWithReferences(content, _collect_referenced_schemas(state, content))
    size_bytes = sum(len(dependency.text.encode()) for _, dependency in resolved_schema.referenced)
    if size_bytes > REFERENCED_BYTES_MAX:
        raise StreamlogError(
            Reason.SCHEMA_TOO_LARGE,
            f"the schemas that this one refers to have {size_bytes:,} bytes, and at most"
            f" {REFERENCED_BYTES_MAX:,} are allowed; refer to fewer or smaller schemas",
        )
    if any(
        dependency.schema_type != content.schema_type
        for _, dependency in resolved_schema.referenced
    ):
        raise invalid_schema_error("it refers to a schema of another type; give all the same type")
    return resolved_schema


def check_size(text: str) -> None:
    """Raise SCHEMA_TOO_LARGE if a schema's text exceeds SCHEMA_BYTES_MAX."""
    if (size_bytes := len(text.encode())) > SCHEMA_BYTES_MAX:
        raise StreamlogError(
            Reason.SCHEMA_TOO_LARGE,
            f"the schema has {size_bytes:,} bytes, and at most {SCHEMA_BYTES_MAX:,} are allowed;"
            " split it into schemas that refer to each other",
        )


def invalid_schema_error(reason: str) -> StreamlogError:
    """Return an INVALID_SCHEMA error that gives `reason` as the reason."""
    return StreamlogError(Reason.INVALID_SCHEMA, f"the schema is not valid: {reason}")


def _resolve_reference(
    state: RegistryState, reference: VersionReference, include_deleted: bool
) -> VersionReference:
    check_subject_name(reference.subject)
    try:
        version = version_of(
            state, reference.subject, reference.version, include_deleted=include_deleted
        )
    except StreamlogError as error:
        raise invalid_schema_error(
            f"its reference {reference.name!r} cannot be resolved, because {error.message}."
            " Register that version first. Schemas cannot refer to each other in a cycle"
        ) from None
    return reference._replace(version=version.number)


def _collect_referenced_schemas(
    state: RegistryState, content: SchemaContent
) -> tuple[tuple[tuple[str, int], SchemaContent], ...]:
    contents_by_version: dict[tuple[str, int], SchemaContent] = {}

    def visit(
        referrer: SchemaContent,
    ) -> None:  # REFERENCES_MAX bounds the depth of stored schemas.
        for _, subject, version_number in referrer.references:
            if (subject, version_number) not in contents_by_version:
                version = state.versions.get((subject, version_number))
                assert version is not None
                visit(referenced_content := state.schema_content_by_id(version.schema_id))
                contents_by_version[subject, version_number] = referenced_content
                _check_reference_count(len(contents_by_version))

    visit(content)
    return tuple(contents_by_version.items())


def _check_reference_count(count: int) -> None:
    if count > REFERENCES_MAX:
        raise invalid_schema_error(
            f"it refers to more than {REFERENCES_MAX} schemas, directly or through other schemas;"
            " merge some of them"
        )
