"""The methods of `Admin` for the schema registry, and the values that they take and return."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from google.protobuf.message import Message

from streamlog.client.arguments import check_text, checked_int, checked_list, checked_string_list
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.connections.connection import ResponseT, fetch_all_pages
from streamlog.client.errors import ClientError
from streamlog.client.queues.calls import COORDINATOR_WAIT_MS
from streamlog.model.subjects import ALL_SUBJECTS, ID_AND_VERSION_MAX
from streamlog.v1 import schema_service_pb2 as pb

_TYPE = "SCHEMA_TYPE_"
_COMPATIBILITY_LEVEL_PREFIX = "COMPATIBILITY_LEVEL_"
_SUBJECT_MODE_PREFIX = "SUBJECT_MODE_"
SCHEMA_TYPES: Final = tuple(name.removeprefix(_TYPE) for name in pb.SchemaType.keys()[1:])
COMPATIBILITY_LEVELS: Final = tuple(
    name.removeprefix(_COMPATIBILITY_LEVEL_PREFIX) for name in pb.CompatibilityLevel.keys()[1:]
)
SUBJECT_MODES: Final = tuple(
    name.removeprefix(_SUBJECT_MODE_PREFIX) for name in pb.SubjectMode.keys()[1:]
)
_IDEMPOTENT_CHANGE_REQUESTS: Final = (
    pb.RegisterSchemaRequest,
    pb.ImportSchemaRequest,
    pb.AlterSubjectConfigRequest,
)
"""The requests that change the registry and are safe to repeat."""


@dataclass(frozen=True, slots=True)
class SchemaReference:
    """A version of a subject whose definitions another schema uses.

    Attributes:
        name: The name by which the schema refers to it: the full name of an Avro type, the path in
            a Protobuf import, or the URL in a JSON Schema's `$ref`.
        subject: The name of the subject.
        version: The number of the version. None stands for the version that is the latest when the
            schema is registered.
    """

    name: str
    subject: str
    version: int | None = None


@dataclass(frozen=True, slots=True)
class SchemaDefinition:
    """The text of a schema, with its type and its references.

    Attributes:
        text: The schema. The registry returns its canonical form, whose layout may differ.
        schema_type: "AVRO" (the default), "PROTOBUF" or "JSON".
        references: The versions of other subjects that the text refers to.
    """

    text: str
    schema_type: str = "AVRO"
    references: tuple[SchemaReference, ...] = ()


@dataclass(frozen=True, slots=True)
class SubjectVersion:
    """One version of a subject.

    Attributes:
        subject: The name of the subject.
        version: The number of the version, from 1.
        schema_id: The id of its schema, which serializers write into each record.
        deleted: Whether the version is soft-deleted.
    """

    subject: str
    version: int
    schema_id: int
    deleted: bool = False


@dataclass(frozen=True, slots=True)
class RegisteredSchema:
    """One version of a subject, together with its schema.

    Attributes:
        subject: The name of the subject.
        version: The number of the version, from 1.
        schema_id: The id of the schema.
        deleted: Whether the version is soft-deleted.
        schema: The schema as it is stored.
    """

    subject: str
    version: int
    schema_id: int
    deleted: bool
    schema: SchemaDefinition


@dataclass(frozen=True, slots=True)
class SubjectConfig:
    """The settings that apply to a subject, or the defaults for all subjects.

    Attributes:
        compatibility: The compatibility level, such as "BACKWARD".
        normalize: Whether schemas are normalized before they are compared and stored.
        mode: "READWRITE", "READONLY", "READONLY_OVERRIDE" or "IMPORT".
        overridden: The names of the settings that are set here. The others have their defaults.
    """

    compatibility: str
    normalize: bool
    mode: str
    overridden: tuple[str, ...]


class SchemaRegistryMethods:
    """The methods of `Admin` for the schema registry's subjects, versions and settings."""

    _metadata: ClusterMetadata

    async def register_schema(
        self,
        subject: str,
        schema: SchemaDefinition,
        *,
        normalize: bool = False,
        version: int | None = None,
    ) -> SubjectVersion:
        """Add a schema to a subject as its next version, unless the subject has it already.

        Args:
            subject: The name of the subject, such as "orders-value". It is created if it is new.
            schema: The schema.
            normalize: If True, ignore the order of parts whose order has no meaning.
            version: If given, add the schema only if it gets this version number. That guards
                against a concurrent change of the subject.

        Returns:
            The version that has the schema.

        Raises:
            SchemaRejected: The schema is invalid, too large, or incompatible with the subject, or
                `version` is not the subject's next number.

        Example:
            ```python
            from streamlog.client import SchemaDefinition

            added = await admin.register_schema("orders-key", SchemaDefinition('"string"'))
            print(added.version, added.schema_id)
            ```
        """
        check_text(subject=subject)
        request = pb.RegisterSchemaRequest(
            subject=subject,
            schema=schema_to_proto(schema),
            normalize=normalize,
            version=_checked_version_number(version),
        )
        return _version_from_proto(
            (await self._call_registry(request, pb.RegisterSchemaResponse)).version
        )

    async def import_schema(
        self,
        subject: str,
        schema: SchemaDefinition,
        schema_id: int,
        *,
        version: int | None = None,
        deleted: bool = False,
    ) -> SubjectVersion:
        """Add a version with the id that it has in another registry, without checking compatibility.

        The subject must be in the mode "IMPORT", unless it has this version already.

        Args:
            subject: The name of the subject.
            schema: The schema.
            schema_id: The id, which must be free or belong to the same schema.
            version: The number of the version. The default is the subject's next number.
            deleted: If True, add the version as soft-deleted. An existing version is not changed.

        Returns:
            The version that has the schema.
        """
        check_text(subject=subject)
        request = pb.ImportSchemaRequest(
            subject=subject,
            schema=schema_to_proto(schema),
            schema_id=checked_int("schema_id", schema_id, 1, ID_AND_VERSION_MAX),
            version=_checked_version_number(version),
            deleted=deleted,
        )
        return _version_from_proto(
            (await self._call_registry(request, pb.ImportSchemaResponse)).version
        )

    async def find_schema(
        self,
        subject: str,
        schema: SchemaDefinition,
        *,
        normalize: bool = False,
        include_deleted: bool = False,
        serialized: bool = False,
    ) -> RegisteredSchema:
        """Return the version of a subject that has a given schema.

        Args:
            subject: The name of the subject.
            schema: The schema.
            normalize: If True, ignore the order of parts whose order has no meaning.
            include_deleted: If True, search the soft-deleted versions too.
            serialized: If True, return a Protobuf schema as a FileDescriptorProto in base64.

        Returns:
            The version and its schema.

        Raises:
            SchemaUnknown: The subject does not exist, or it does not have this schema.
        """
        check_text(subject=subject)
        request = pb.FindSchemaRequest(
            subject=subject,
            schema=schema_to_proto(schema),
            normalize=normalize,
            include_deleted=include_deleted,
            serialized=serialized,
        )
        return _registered_schema_from_proto(
            await self._call_registry(request, pb.FindSchemaResponse)
        )

    async def check_compatibility(
        self, subject: str, schema: SchemaDefinition, *, version: int | str | None = None
    ) -> list[str]:
        """Test a schema at the subject's compatibility level, without registering it.

        Args:
            subject: The name of the subject, which need not exist.
            schema: The schema.
            version: The only version to compare with, as a number or "latest". By default, the
                schema is compared with the same versions as when it is registered.

        Returns:
            One sentence per incompatibility. The list is empty if the schema is compatible.

        Raises:
            SchemaRejected: The schema is invalid or too large.
        """
        check_text(subject=subject)
        version_number = None if version is None else _checked_version_number(version)
        request = pb.CheckCompatibilityRequest(
            subject=subject, schema=schema_to_proto(schema), version=version_number
        )
        return list((await self._call_registry(request, pb.CheckCompatibilityResponse)).problems)

    async def get_schema(self, schema_id: int, *, serialized: bool = False) -> SchemaDefinition:
        """Return the schema with an id, even if its versions are soft-deleted.

        Args:
            schema_id: The id, as it appears in a record.
            serialized: If True, return a Protobuf schema as a FileDescriptorProto in base64.

        Returns:
            The schema, which you may cache.

        Raises:
            SchemaUnknown: No schema has this id.
        """
        request = pb.GetSchemaRequest(
            schema_id=_checked_schema_id(schema_id), serialized=serialized
        )
        return _definition_from_proto(
            (await self._call_registry(request, pb.GetSchemaResponse)).schema
        )

    async def list_schema_uses(
        self, schema_id: int, *, include_deleted: bool = False
    ) -> list[SubjectVersion]:
        """List the versions that have a schema, in the subjects that the caller may read.

        Args:
            schema_id: The id of the schema.
            include_deleted: If True, list soft-deleted versions too.

        Returns:
            The versions, sorted by subject and number.

        Raises:
            SchemaUnknown: No schema has this id.
        """
        request = pb.ListSchemaUsesRequest(
            schema_id=_checked_schema_id(schema_id), include_deleted=include_deleted
        )
        fetch_page = partial(self._call_registry, request, pb.ListSchemaUsesResponse)
        return [
            _version_from_proto(version)
            for page in await fetch_all_pages(request, fetch_page)
            for version in page.versions
        ]

    async def list_subjects(
        self, prefix: str = "", *, include_deleted: bool = False
    ) -> list[SubjectVersion]:
        """List the subjects that the caller may describe.

        Args:
            prefix: The text with which their names must begin.
            include_deleted: If True, also list subjects whose versions are all soft-deleted.

        Returns:
            The latest version of each subject, sorted by name. It is a soft-deleted version only if
                the subject has no other.
        """
        check_text(prefix=prefix)
        request = pb.ListSubjectsRequest(prefix=prefix, include_deleted=include_deleted)
        fetch_page = partial(self._call_registry, request, pb.ListSubjectsResponse)
        pages = await fetch_all_pages(request, fetch_page)
        return [_version_from_proto(version) for page in pages for version in page.latest_versions]

    async def list_subject_versions(
        self, subject: str, *, include_deleted: bool = False
    ) -> list[SubjectVersion]:
        """List the versions of a subject.

        Args:
            subject: The name of the subject.
            include_deleted: If True, list soft-deleted versions too.

        Returns:
            The versions, oldest first.

        Raises:
            SchemaUnknown: The subject does not exist.
        """
        check_text(subject=subject)
        request = pb.ListSubjectVersionsRequest(subject=subject, include_deleted=include_deleted)
        response = await self._call_registry(request, pb.ListSubjectVersionsResponse)
        return list(map(_version_from_proto, response.versions))

    async def get_subject_version(
        self,
        subject: str,
        version: int | str = "latest",
        *,
        include_deleted: bool = False,
        serialized: bool = False,
    ) -> RegisteredSchema:
        """Return one version of a subject, with its schema.

        Args:
            subject: The name of the subject.
            version: The number of the version, or "latest" (the default).
            include_deleted: If True, a soft-deleted version may be returned.
            serialized: If True, return a Protobuf schema as a FileDescriptorProto in base64.

        Returns:
            The version and its schema.

        Raises:
            SchemaUnknown: The subject or the version does not exist.
        """
        check_text(subject=subject)
        request = pb.GetSubjectVersionRequest(
            subject=subject,
            version=_checked_version_number(version),
            include_deleted=include_deleted,
            serialized=serialized,
        )
        return _registered_schema_from_proto(
            await self._call_registry(request, pb.GetSubjectVersionResponse)
        )

    async def list_referrers(self, subject: str, version: int | str = "latest") -> list[int]:
        """List the schemas that refer to a version, and therefore prevent its deletion.

        Args:
            subject: The name of the subject.
            version: The number of the version, or "latest" (the default).

        Returns:
            The ids of the schemas, without those whose versions are all soft-deleted.

        Raises:
            SchemaUnknown: The subject or the version does not exist.
        """
        check_text(subject=subject)
        request = pb.ListReferrersRequest(subject=subject, version=_checked_version_number(version))
        return list((await self._call_registry(request, pb.ListReferrersResponse)).schema_ids)

    async def delete_subject(
        self,
        subject: str,
        *,
        version: int | str | None = None,
        permanent: bool = False,
        validate_only: bool = False,
    ) -> list[int]:
        """Delete a subject with its settings, or only one of its versions.

        The schema of a soft-deleted version can still be read by its id. The call is not retried
        after an indefinite error, because that could delete a newer version.

        Args:
            subject: The name of the subject.
            version: The only version to delete, as a number or "latest".
            permanent: If True, remove versions that were soft-deleted before. Records that carry
                the id of a schema cannot be decoded once its last version is removed.
            validate_only: If True, report what would be deleted but delete nothing.

        Returns:
            The numbers of the deleted versions.

        Raises:
            SchemaUnknown: The subject or the version does not exist.
        """
        check_text(subject=subject)
        version_number = None if version is None else _checked_version_number(version)
        request = pb.DeleteSubjectVersionsRequest(
            subject=subject,
            version=version_number,
            permanent=permanent,
            validate_only=validate_only,
        )
        return list((await self._call_registry(request, pb.DeleteSubjectVersionsResponse)).versions)

    async def get_subject_config(self, subject: str = ALL_SUBJECTS) -> SubjectConfig:
        """Return the settings of a subject, or the defaults for all subjects.

        Args:
            subject: The name of the subject, which need not exist, or "*" for the defaults.

        Returns:
            The settings that apply.
        """
        check_text(subject=subject)
        request = pb.GetSubjectConfigRequest(subject=subject)
        return _config_from_proto(await self._call_registry(request, pb.GetSubjectConfigResponse))

    async def alter_subject_config(
        self,
        subject: str = ALL_SUBJECTS,
        *,
        compatibility: str | None = None,
        normalize: bool | None = None,
        mode: str | None = None,
        unset: Iterable[str] = (),
        force: bool = False,
    ) -> SubjectConfig:
        """Change the settings of a subject, or the defaults for all subjects.

        Args:
            subject: The name of the subject, which need not exist, or "*" for the defaults.
            compatibility: "BACKWARD", "FORWARD" or "FULL", each with or without "_TRANSITIVE", or
                "NONE". Existing versions are not checked again.
            normalize: Whether to normalize all schemas before they are compared and stored.
            mode: "READWRITE", "READONLY", "READONLY_OVERRIDE" or "IMPORT".
            unset: The settings that return to their defaults: "compatibility", "normalize" or
                "mode".
            force: If True, enter the mode "IMPORT" although versions exist.

        Returns:
            The settings that apply now.
        """
        check_text(subject=subject)
        request = pb.AlterSubjectConfigRequest(
            subject=subject, unset=checked_string_list("unset", unset), force=force
        )
        proto_compatibility = (
            None
            if compatibility is None
            else _COMPATIBILITY_LEVEL_PREFIX
            + _checked_choice("level", compatibility, COMPATIBILITY_LEVELS)
        )
        proto_mode = (
            None
            if mode is None
            else _SUBJECT_MODE_PREFIX + _checked_choice("mode", mode, SUBJECT_MODES)
        )
        request.set.CopyFrom(pb.SubjectConfig(compatibility=proto_compatibility, mode=proto_mode))
        if normalize is not None:
            if not isinstance(normalize, bool):
                raise TypeError(f"normalize is {normalize!r:.100}; give True, False or None")
            request.set.normalize = normalize
        return _config_from_proto(await self._call_registry(request, pb.AlterSubjectConfigResponse))

    async def _call_registry(self, request: Message, response_class: type[ResponseT]) -> ResponseT:
        repeated_attempts: list[None] = []
        try:
            return await self._metadata.call_any_node(
                request,
                response_class,
                idempotent=not isinstance(request, pb.DeleteSubjectVersionsRequest),
                wait_ms=COORDINATOR_WAIT_MS,
                on_repeat=lambda: repeated_attempts.append(None),
            )
        except ClientError as error:
            # An earlier attempt may have taken effect, whatever the last one says.
            error.indefinite |= bool(repeated_attempts) and isinstance(
                request, _IDEMPOTENT_CHANGE_REQUESTS
            )
            raise


def _checked_choice(name: str, value: str, choices: tuple[str, ...]) -> str:
    check_text(**{name: value})
    if value.upper() not in choices:
        raise ValueError(f"{name} is {value[:50]!r}; allowed are {', '.join(choices)}")
    return value.upper()


def _checked_schema_id(schema_id: int) -> int:
    return checked_int("schema_id", schema_id, 0, 2**32 - 1)


def _checked_version_number(version: int | str | None) -> int:
    """Validate a subject's version, and return its number for a request.

    None and "latest" give 0, which means the latest version, or the next one when a schema is added.
    """
    if version is None or version == "latest":
        return 0
    return checked_int("version", version, 1, ID_AND_VERSION_MAX)


def schema_to_proto(schema: SchemaDefinition) -> pb.Schema:
    """Validate a schema definition, and convert it to protobuf. Raises TypeError or ValueError."""
    if not isinstance(schema, SchemaDefinition):
        raise TypeError(f"schema is of type {type(schema).__name__}; give a SchemaDefinition")
    check_text(text=schema.text)
    schema_type = _TYPE + _checked_choice("schema_type", schema.schema_type, SCHEMA_TYPES)
    message = pb.Schema(schema_type=schema_type, text=schema.text)
    for reference in checked_list("references", schema.references):
        if not isinstance(reference, SchemaReference):
            raise TypeError(f"a reference is {reference!r}; give a SchemaReference")
        check_text(name=reference.name, subject=reference.subject)
        message.references.add(
            name=reference.name,
            subject=reference.subject,
            version=_checked_version_number(reference.version),
        )
    return message


def _definition_from_proto(schema: pb.Schema) -> SchemaDefinition:
    references = (SchemaReference(ref.name, ref.subject, ref.version) for ref in schema.references)
    schema_type = pb.SchemaType.Name(schema.schema_type).removeprefix(_TYPE)
    return SchemaDefinition(schema.text, schema_type, tuple(references))


def _version_from_proto(subject_version: pb.SubjectVersion) -> SubjectVersion:
    return SubjectVersion(
        subject_version.subject,
        subject_version.version,
        subject_version.schema_id,
        subject_version.deleted,
    )


def _registered_schema_from_proto(response: Any) -> RegisteredSchema:
    subject_version = response.version
    schema = _definition_from_proto(response.schema)
    return RegisteredSchema(
        subject_version.subject,
        subject_version.version,
        subject_version.schema_id,
        subject_version.deleted,
        schema,
    )


def _config_from_proto(response: Any) -> SubjectConfig:
    effective_config = response.effective
    return SubjectConfig(
        pb.CompatibilityLevel.Name(effective_config.compatibility).removeprefix(
            _COMPATIBILITY_LEVEL_PREFIX
        ),
        effective_config.normalize,
        pb.SubjectMode.Name(effective_config.mode).removeprefix(_SUBJECT_MODE_PREFIX),
        tuple(field.name for field, _ in response.own.ListFields()),
    )
