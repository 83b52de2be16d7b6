"""Lists the API's methods and paths, and answers each with calls of the caller's client."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, TypeVar

from streamlog.client import Admin, RegisteredSchema, SubjectConfig, SubjectVersion
from streamlog.client.operate.schemas import COMPATIBILITY_LEVELS, SCHEMA_TYPES, SUBJECT_MODES
from streamlog.gateways.registry import messages
from streamlog.gateways.registry.errors import ConfluentErrorCode, RestError
from streamlog.model.subjects import ALL_SUBJECTS, ID_AND_VERSION_MAX

ItemT = TypeVar("ItemT")
_INTEGER_PATTERN: Final = re.compile(r"-?[0-9]{1,10}")


@dataclass(frozen=True, slots=True)
class RegistryCall:
    """One request to the registry's REST API, with the caller's admin client.

    The methods raise RestError for an invalid request.
    """

    admin: Admin
    path_variables: Mapping[str, str]
    """The variable parts of the path, by their names in ROUTES."""
    query: Mapping[str, str]
    body: bytes

    @property
    def subject(self) -> str:
        """The subject in the URL's path or, if it has none, the name for the registry-wide defaults."""
        return self.path_variables.get("subject", ALL_SUBJECTS)

    @property
    def version(self) -> int | str:
        """The version in the path, as a number or "latest"."""
        text = self.path_variables["version"]
        if text.lower() in ("latest", "-1"):
            return "latest"
        if _INTEGER_PATTERN.fullmatch(text) and 1 <= int(text) <= ID_AND_VERSION_MAX:
            return int(text)
        error_message = f'The version is {text[:50]!r}. Give a number from 1 to {ID_AND_VERSION_MAX}, or "latest".'
        raise RestError(ConfluentErrorCode.INVALID_VERSION, error_message)

    @property
    def schema_id(self) -> int:
        """The schema id in the URL's path."""
        text = self.path_variables["id"]
        if _INTEGER_PATTERN.fullmatch(text) and 0 <= int(text) <= ID_AND_VERSION_MAX:
            return int(text)
        raise RestError(ConfluentErrorCode.SCHEMA_NOT_FOUND, f"No schema has the id {text[:50]!r}.")

    @property
    def wants_protobuf_descriptor(self) -> bool:
        """Whether the URL has `format=serialized`, which asks for a Protobuf schema as a descriptor.

        Raises RestError for an unsupported format.
        """
        if (format_name := self.query.get("format", "").lower()) in ("", "default", "serialized"):
            return format_name == "serialized"
        error_message = (
            f'The format {format_name[:50]!r} is not supported. Leave it out, or use "serialized".'
        )
        raise RestError(ConfluentErrorCode.BAD_REQUEST, error_message)

    def has_flag(self, *parameter_names: str) -> bool:
        """Return whether any of these query parameters is set to "true"."""
        return any(self.query.get(name, "").lower() == "true" for name in parameter_names)

    def paginate(self, results: Sequence[ItemT]) -> Sequence[ItemT]:
        """Return the part of a list that `offset` and `limit` select."""
        offset_and_limit_texts = self.query.get("offset", "0"), self.query.get("limit", "-1")
        if not all(map(_INTEGER_PATTERN.fullmatch, offset_and_limit_texts)):
            raise RestError(
                ConfluentErrorCode.BAD_REQUEST, "The offset and the limit must be whole numbers."
            )
        offset, limit = map(int, offset_and_limit_texts)
        return results[max(offset, 0) :][: limit if limit > 0 else None]

    def paginate_versions(self, versions: list[SubjectVersion]) -> Sequence[SubjectVersion]:
        """Return the requested page of versions, with only soft-deleted ones if the URL asks for that."""
        is_deleted_only = self.has_flag(*_DELETED_ONLY_FLAGS)
        return self.paginate(
            [version for version in versions if version.deleted or not is_deleted_only]
        )


_DELETED_ONLY_FLAGS: Final = ("deletedOnly", "deleted_only")


def _constant_handler(value: object) -> Handler:
    async def answer(_: RegistryCall) -> object:
        return value

    return answer


async def _get_schema(call: RegistryCall) -> object:
    schema = await call.admin.get_schema(call.schema_id, serialized=call.wants_protobuf_descriptor)
    return messages.schema_json(schema)


async def _get_schema_text(call: RegistryCall) -> object:
    return (
        await call.admin.get_schema(call.schema_id, serialized=call.wants_protobuf_descriptor)
    ).text


async def _list_schema_uses(call: RegistryCall) -> list[SubjectVersion]:
    return await call.admin.list_schema_uses(
        call.schema_id, include_deleted=call.has_flag("deleted")
    )


async def _get_schema_subjects(call: RegistryCall) -> object:
    return call.paginate(
        list(
            dict.fromkeys(
                subject_version.subject for subject_version in await _list_schema_uses(call)
            )
        )
    )


async def _get_schema_versions(call: RegistryCall) -> object:
    return [
        {"subject": subject_version.subject, "version": subject_version.version}
        for subject_version in call.paginate(await _list_schema_uses(call))
    ]


async def _list_subjects(call: RegistryCall) -> object:
    # Clients name the default context as ":.:", and all contexts as ":*:".
    prefix = re.sub(r"^:[.*]:", "", call.query.get("subjectPrefix", ""))
    should_include_deleted = call.has_flag("deleted", *_DELETED_ONLY_FLAGS)
    latest_versions = await call.admin.list_subjects(prefix, include_deleted=should_include_deleted)
    return [subject_version.subject for subject_version in call.paginate_versions(latest_versions)]


async def _list_versions(call: RegistryCall) -> object:
    should_include_deleted = call.has_flag("deleted", *_DELETED_ONLY_FLAGS)
    versions = await call.admin.list_subject_versions(
        call.subject, include_deleted=should_include_deleted
    )
    return [subject_version.version for subject_version in call.paginate_versions(versions)]


async def _read_version(call: RegistryCall) -> RegisteredSchema:
    return await call.admin.get_subject_version(
        call.subject,
        call.version,
        include_deleted=call.has_flag("deleted"),
        serialized=call.wants_protobuf_descriptor,
    )


async def _get_version(call: RegistryCall) -> object:
    return messages.version_json(await _read_version(call))


async def _get_version_text(call: RegistryCall) -> object:
    return (await _read_version(call)).schema.text


async def _list_referrers(call: RegistryCall) -> object:
    return call.paginate(await call.admin.list_referrers(call.subject, call.version))


async def _register_schema(call: RegistryCall) -> object:
    fields = messages.decode_body(call.body)
    schema = messages.parse_schema(fields)
    version = messages.number_field(fields, "version", ConfluentErrorCode.INVALID_VERSION)
    if schema_id := messages.number_field(fields, "id", ConfluentErrorCode.UNPROCESSABLE):
        registered_schema = await call.admin.import_schema(
            call.subject, schema, schema_id, version=version
        )
    else:
        registered_schema = await call.admin.register_schema(
            call.subject, schema, normalize=call.has_flag("normalize"), version=version
        )
    return {"id": registered_schema.schema_id}


async def _find_schema(call: RegistryCall) -> object:
    registered_schema = await call.admin.find_schema(
        call.subject,
        messages.parse_schema(messages.decode_body(call.body)),
        normalize=call.has_flag("normalize"),
        include_deleted=call.has_flag("deleted"),
        serialized=call.wants_protobuf_descriptor,
    )
    return messages.version_json(registered_schema)


async def _delete_subject(call: RegistryCall) -> object:
    return await call.admin.delete_subject(call.subject, permanent=call.has_flag("permanent"))


async def _delete_version(call: RegistryCall) -> object:
    (deleted_version,) = await call.admin.delete_subject(
        call.subject, version=call.version, permanent=call.has_flag("permanent")
    )
    return deleted_version


async def _check_compatibility(call: RegistryCall) -> object:
    schema = messages.parse_schema(messages.decode_body(call.body))
    version = call.version if "version" in call.path_variables else None
    problems = await call.admin.check_compatibility(call.subject, schema, version=version)
    return {
        "is_compatible": not problems,
        **({"messages": problems} if call.has_flag("verbose") else {}),
    }


async def _read_subject_config(
    call: RegistryCall, error_code: ConfluentErrorCode, *setting_names: str
) -> SubjectConfig:
    """Return the effective settings of the request's subject.

    Raises RestError with `error_code` if the subject overrides none of the settings `setting_names`, unless the
    request accepts the global defaults.
    """
    config = await call.admin.get_subject_config(call.subject)
    accepts_global_defaults = call.subject == ALL_SUBJECTS or call.has_flag("defaultToGlobal")
    if not accepts_global_defaults and not any(name in config.overridden for name in setting_names):
        raise RestError(
            error_code, f"Subject {call.subject!r} has no {setting_names[0]} setting of its own."
        )
    return config


def _config_json(config: SubjectConfig) -> object:
    normalize_field = {"normalize": config.normalize}
    should_include_normalize = config.normalize or "normalize" in config.overridden
    return {
        "compatibilityLevel": config.compatibility,
        **(normalize_field if should_include_normalize else {}),
    }


async def _get_config(call: RegistryCall) -> object:
    not_configured_code = ConfluentErrorCode.COMPATIBILITY_NOT_CONFIGURED
    return _config_json(
        await _read_subject_config(call, not_configured_code, "compatibility", "normalize")
    )


async def _set_config(call: RegistryCall) -> object:
    fields = messages.decode_body(call.body)
    invalid_level_code = ConfluentErrorCode.INVALID_COMPATIBILITY
    # A response names the level "compatibilityLevel", and some clients send that back.
    level_field = (
        "compatibility" if fields.get("compatibility") is not None else "compatibilityLevel"
    )
    requested_settings: dict[str, Any] = {
        "compatibility": messages.choice_field(
            fields, level_field, COMPATIBILITY_LEVELS, invalid_level_code
        ),
        "normalize": messages.typed_field(
            fields, "normalize", bool, ConfluentErrorCode.UNPROCESSABLE
        ),
    }
    for field_name, value in fields.items():
        if field_name not in (*requested_settings, "compatibilityLevel") and messages.has_content(
            value
        ):
            error_message = (
                f"This registry does not support the setting {field_name[:50]!r}. Remove the field."
            )
            raise RestError(ConfluentErrorCode.UNPROCESSABLE, error_message)
    if not (
        changes := {key: value for key, value in requested_settings.items() if value is not None}
    ):
        raise RestError(
            invalid_level_code, f'Give "compatibility" as one of {", ".join(COMPATIBILITY_LEVELS)}.'
        )
    await call.admin.alter_subject_config(call.subject, **changes)
    return changes


async def _delete_config(call: RegistryCall) -> object:
    old_config = await _read_subject_config(
        call, ConfluentErrorCode.SUBJECT_NOT_FOUND, "compatibility", "normalize"
    )
    await call.admin.alter_subject_config(call.subject, unset=("compatibility", "normalize"))
    return _config_json(old_config)


async def _get_mode(call: RegistryCall) -> object:
    return {
        "mode": (
            await _read_subject_config(call, ConfluentErrorCode.MODE_NOT_CONFIGURED, "mode")
        ).mode
    }


async def _set_mode(call: RegistryCall) -> object:
    mode = messages.choice_field(
        messages.decode_body(call.body), "mode", SUBJECT_MODES, ConfluentErrorCode.INVALID_MODE
    )
    if mode is None:
        raise RestError(
            ConfluentErrorCode.INVALID_MODE, f'Give "mode" as one of {", ".join(SUBJECT_MODES)}.'
        )
    await call.admin.alter_subject_config(call.subject, mode=mode, force=call.has_flag("force"))
    return {"mode": mode}


async def _delete_mode(call: RegistryCall) -> object:
    old_config = await _read_subject_config(call, ConfluentErrorCode.SUBJECT_NOT_FOUND, "mode")
    await call.admin.alter_subject_config(call.subject, unset=("mode",))
    return {"mode": old_config.mode}


Handler = Callable[[RegistryCall], Awaitable[object]]
"""A function that returns a response's JSON. A string is a schema's text, which is sent unchanged."""
_CONFIG_HANDLERS: Final = {"GET": _get_config, "PUT": _set_config, "DELETE": _delete_config}
_MODE_HANDLERS: Final = {"GET": _get_mode, "PUT": _set_mode, "DELETE": _delete_mode}
ROUTES: Final[Mapping[str, Mapping[str, Handler]]] = {
    "/": {"GET": _constant_handler({})},
    "/contexts": {"GET": _constant_handler(["."])},
    "/schemas/types": {"GET": _constant_handler(SCHEMA_TYPES)},
    "/schemas/ids/{id}": {"GET": _get_schema},
    "/schemas/ids/{id}/schema": {"GET": _get_schema_text},
    "/schemas/ids/{id}/subjects": {"GET": _get_schema_subjects},
    "/schemas/ids/{id}/versions": {"GET": _get_schema_versions},
    "/subjects": {"GET": _list_subjects},
    "/subjects/{subject}": {"POST": _find_schema, "DELETE": _delete_subject},
    "/subjects/{subject}/versions": {"GET": _list_versions, "POST": _register_schema},
    "/subjects/{subject}/versions/{version}": {"GET": _get_version, "DELETE": _delete_version},
    "/subjects/{subject}/versions/{version}/schema": {"GET": _get_version_text},
    "/subjects/{subject}/versions/{version}/referencedby": {"GET": _list_referrers},
    "/compatibility/subjects/{subject}/versions": {"POST": _check_compatibility},
    "/compatibility/subjects/{subject}/versions/{version}": {"POST": _check_compatibility},
    "/config": _CONFIG_HANDLERS,
    "/config/{subject}": _CONFIG_HANDLERS,
    "/mode": _MODE_HANDLERS,
    "/mode/{subject}": _MODE_HANDLERS,
}
