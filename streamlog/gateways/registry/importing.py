"""Copies the subjects, versions, ids and compatibility levels of another registry into a cluster.

The source is only read. Each version is imported after the versions that it refers to, and
importing a version again changes nothing, so an interrupted import can simply be repeated.
"""

from __future__ import annotations

import asyncio
import json
import ssl
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Any, Final
from urllib.parse import quote, urlsplit

from streamlog.client import Admin, ClientError, RegisteredSchema
from streamlog.client.operate.schemas import COMPATIBILITY_LEVELS
from streamlog.gateways.logins import is_refused_login
from streamlog.gateways.registry import messages
from streamlog.gateways.registry.errors import ConfluentErrorCode, RestError
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.subjects import ALL_SUBJECTS

TIMEOUT_S: Final = 30.0
RESPONSE_BYTES_MAX: Final = 32 << 20
_SUPPORTED_SETTINGS: Final = ("compatibilityLevel", "normalize")


class SourceRegistry:
    """An HTTP client for the schema registry to import from. It uses no redirects and no proxy."""

    def __init__(self, url: str, authorization: str = "", ca_file: str | None = None) -> None:
        """Validate the arguments without connecting. Raises CommandFailed."""
        try:
            url_parts = urlsplit(url)
            host = url_parts.hostname
            port = url_parts.port
        except ValueError:
            host = None
        if not host or url_parts.scheme not in ("http", "https") or "@" in url_parts.netloc:
            error_message = (
                "the URL must have the form http://host:port or https://host:port, without a login"
            )
            raise CommandFailed(error_message, EXIT_USAGE)
        self._url = url
        self._url_path_prefix = url_parts.path.rstrip("/")
        self._headers = {"Accept": "application/vnd.schemaregistry.v1+json, application/json"}
        if authorization:
            self._headers["Authorization"] = authorization
        self._connection = HTTPConnection(host, port, TIMEOUT_S)
        if url_parts.scheme == "https":
            try:
                context = ssl.create_default_context(cafile=ca_file)
            except OSError as error:
                raise CommandFailed(f"cannot use {ca_file} as a CA: {error}", EXIT_USAGE) from None
            self._connection = HTTPSConnection(host, port, timeout=TIMEOUT_S, context=context)

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()

    async def get(self, kind: type[Any], *parts: object, deleted: bool = False) -> Any:
        """GET a path of the source registry, and return its JSON, or None for the status 404.

        Raises CommandFailed for another error, or if the JSON is not of the type `kind`.
        """
        path = "".join(f"/{quote(str(path_segment), safe='')}" for path_segment in parts)
        status, body = await asyncio.to_thread(self._get_blocking, path + "?deleted=true" * deleted)
        if status == 404:
            return None
        try:
            content = json.loads(body)
        except (ValueError, RecursionError):
            content = None
        if status == 200 and isinstance(content, kind):
            return content
        error_message = content.get("message") if isinstance(content, dict) else None
        raise CommandFailed(
            f"{self._url} answered GET {path} with the status {status}:"
            f" {str(error_message or 'the response is not that of a schema registry')[:300]}"
        )

    def _get_blocking(self, path: str) -> tuple[int, bytes]:
        try:
            self._connection.request("GET", self._url_path_prefix + path, headers=self._headers)
            response = self._connection.getresponse()
            return response.status, response.read(RESPONSE_BYTES_MAX)
        except (OSError, HTTPException, ValueError) as error:
            raise CommandFailed(f"cannot read {self._url}: {error}") from None


@dataclass(slots=True)
class RegistryImportReport:
    """The numbers of subjects and versions that a schema import has copied, and its failures."""

    subjects: int = 0
    versions: int = 0
    """The number of the source's schema versions that the cluster now has, including earlier imports."""
    failures: list[str] = field(default_factory=list)


class RegistryImport:
    """Copies the subjects, versions and settings of another schema registry into the cluster.

    The methods raise CommandFailed, or ClientError if the cluster fails.
    """

    def __init__(self, source: SourceRegistry, admin: Admin) -> None:
        self._source = source
        self._admin = admin
        self._report = RegistryImportReport()
        self._visited_versions: set[tuple[str, int]] = set()
        self._undeleted_versions_by_subject: dict[str, list[int]] = {}

    async def run(self, *, force: bool) -> RegistryImportReport:
        """Put the cluster's registry into IMPORT mode, and copy all subjects, versions and settings."""
        subjects = await self._source.get(list, "subjects", deleted=True)
        if subjects is None or not all(isinstance(subject, str) for subject in subjects):
            raise CommandFailed("the URL has no list of subjects; give that of a schema registry")
        await self._admin.alter_subject_config(mode="IMPORT", force=force)
        await self._copy_config(ALL_SUBJECTS)
        for subject in subjects:
            for version in await self._version_numbers(subject, deleted=True):
                await self._copy_with_references(subject, version)
            await self._copy_config(subject)
            self._report.subjects += 1
        return self._report

    async def _version_numbers(self, subject: str, *, deleted: bool = False) -> list[int]:
        versions = await self._source.get(list, "subjects", subject, "versions", deleted=deleted)
        if not all(type(version) is int and version > 0 for version in versions or ()):
            raise CommandFailed(f"the source's versions of subject {subject!r} are not numbers")
        return sorted(versions or ())

    async def _copy_with_references(self, subject: str, version: int) -> None:
        work_stack: list[tuple[str, int] | RegisteredSchema] = [(subject, version)]
        while work_stack:
            schema_or_reference = work_stack.pop()
            if isinstance(schema_or_reference, RegisteredSchema):
                await self._import_version(schema_or_reference)
            elif schema_or_reference not in self._visited_versions:
                self._visited_versions.add(schema_or_reference)
                if (
                    registered_schema := await self._read_version(*schema_or_reference)
                ) is not None:
                    references = registered_schema.schema.references
                    work_stack += [
                        registered_schema,
                        *(
                            (reference.subject, reference.version)
                            for reference in references
                            if reference.version
                        ),
                    ]

    async def _read_version(self, subject: str, version: int) -> RegisteredSchema | None:
        fields = await self._source.get(
            dict, "subjects", subject, "versions", version, deleted=True
        )
        try:
            if fields is None or not (
                schema_id := messages.number_field(fields, "id", ConfluentErrorCode.UNPROCESSABLE)
            ):
                raise RestError(
                    ConfluentErrorCode.VERSION_NOT_FOUND, "The source does not have this version."
                )
            schema = messages.parse_schema(fields)
        except RestError as error:
            self._record_failure(f"version {version} of {subject!r}", error)
            return None
        if subject not in self._undeleted_versions_by_subject or version > max(
            self._undeleted_versions_by_subject[subject], default=0
        ):
            self._undeleted_versions_by_subject[subject] = await self._version_numbers(subject)
        return RegisteredSchema(
            subject,
            version,
            schema_id,
            version not in self._undeleted_versions_by_subject[subject],
            schema,
        )

    async def _import_version(self, registered_schema: RegisteredSchema) -> None:
        try:
            await self._admin.import_schema(
                registered_schema.subject,
                registered_schema.schema,
                registered_schema.schema_id,
                version=registered_schema.version,
                deleted=registered_schema.deleted,
            )
        except ClientError as error:
            self._record_failure(
                f"version {registered_schema.version} of {registered_schema.subject!r}", error
            )
        else:
            self._report.versions += 1

    async def _copy_config(self, subject: str) -> None:
        path = ("config",) if subject == ALL_SUBJECTS else ("config", subject)
        if not (fields := await self._source.get(dict, *path)):
            return
        step_description = f"the settings of {subject!r}"
        try:
            compatibility_level = messages.choice_field(
                fields, "compatibilityLevel", COMPATIBILITY_LEVELS, ConfluentErrorCode.UNPROCESSABLE
            )
            normalize = messages.typed_field(
                fields, "normalize", bool, ConfluentErrorCode.UNPROCESSABLE
            )
            await self._admin.alter_subject_config(
                subject, compatibility=compatibility_level, normalize=normalize
            )
        except (RestError, ClientError) as error:
            self._record_failure(step_description, error)
        if unsupported_settings := [
            name
            for name, value in fields.items()
            if name not in _SUPPORTED_SETTINGS and messages.has_content(value)
        ]:
            self._report.failures.append(
                f"{step_description}: {', '.join(unsupported_settings)} cannot be copied"
            )

    def _record_failure(self, step_description: str, error: RestError | ClientError) -> None:
        """Add an error to the import's report, or raise it if the remaining steps would fail too."""
        if isinstance(error, ClientError) and (
            error.retriable or error.indefinite or is_refused_login(error)
        ):
            raise error
        self._report.failures.append(f"{step_description}: {error.message}")
