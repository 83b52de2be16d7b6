"""Lists the API's methods and paths, and answers each with calls of the caller's client."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, TypeVar
from urllib.parse import unquote_to_bytes

from streamlog.client import Admin, RegisteredSchema, SubjectConfig, SubjectVersion
from streamlog.client.operate.schemas import LEVELS, MODES, SCHEMA_TYPES
from streamlog.gateways.registry import messages
from streamlog.gateways.registry.errors import Code, RestError
from streamlog.model.subjects import ALL_SUBJECTS, NUMBER_MAX

ItemT = TypeVar("ItemT")
_INTEGER: Final = re.compile(r"-?[0-9]{1,10}")


@dataclass(frozen=True, slots=True)
class Call:
    """One request, and the client that has its caller's login. Its methods raise RestError."""

    admin: Admin
    path: Mapping[str, str]
    """The variable parts of the path, by their names in ROUTES."""
    query: Mapping[str, str]
    body: bytes

    @property
    def subject(self) -> str:
        """The subject in the path, or the name of the defaults if the path has none."""
        return self.path.get("subject", ALL_SUBJECTS)

    @property
    def version(self) -> int | str:
        """The version in the path, as a number or "latest"."""
        text = self.path["version"]
        if text.lower() in ("latest", "-1"):
            return "latest"
        if _INTEGER.fullmatch(text) and 1 <= int(text) <= NUMBER_MAX:
            return int(text)
        why = f'The version is {text[:50]!r}. Give a number from 1 to {NUMBER_MAX}, or "latest".'
        raise RestError(Code.INVALID_VERSION, why)

    @property
    def schema_id(self) -> int:
        """The id in the path."""
        text = self.path["id"]
        if _INTEGER.fullmatch(text) and 0 <= int(text) <= NUMBER_MAX:
            return int(text)
        raise RestError(Code.SCHEMA_NOT_FOUND, f"No schema has the id {text[:50]!r}.")

    @property
    def serialized(self) -> bool:
        """Whether a Protobuf schema is wanted as a descriptor. Other formats are refused."""
        if (name := self.query.get("format", "").lower()) in ("", "default", "serialized"):
            return name == "serialized"
        why = f'The format {name[:50]!r} is not supported. Leave it out, or use "serialized".'
        raise RestError(Code.BAD_REQUEST, why)

    def flag(self, *names: str) -> bool:
        """Return whether one of these parameters is true."""
        return any(self.query.get(name, "").lower() == "true" for name in names)

    def page(self, items: Sequence[ItemT]) -> Sequence[ItemT]:
        """Return the part of a list that `offset` and `limit` select."""
        texts = self.query.get("offset", "0"), self.query.get("limit", "-1")
        if not all(map(_INTEGER.fullmatch, texts)):
            raise RestError(Code.BAD_REQUEST, "The offset and the limit must be whole numbers.")
        offset, limit = map(int, texts)
        return items[max(offset, 0) :][: limit if limit > 0 else None]

    def listed(self, versions: list[SubjectVersion]) -> Sequence[SubjectVersion]:
        """Return the page of a listing that can be limited to soft-deleted versions."""
        only = self.flag(*_DELETED_ONLY)
        return self.page([each for each in versions if each.deleted or not only])


_DELETED_ONLY: Final = ("deletedOnly", "deleted_only")


def _constant(value: object) -> Handler:
    async def answer(_: Call) -> object:
        return value

    return answer


async def _get_schema(call: Call) -> object:
    schema = await call.admin.get_schema(call.schema_id, serialized=call.serialized)
    return messages.schema_json(schema)


async def _get_schema_text(call: Call) -> object:
    return (await call.admin.get_schema(call.schema_id, serialized=call.serialized)).text


async def _uses(call: Call) -> list[SubjectVersion]:
    return await call.admin.list_schema_uses(call.schema_id, include_deleted=call.flag("deleted"))


async def _get_schema_subjects(call: Call) -> object:
    return call.page(list(dict.fromkeys(each.subject for each in await _uses(call))))


async def _get_schema_versions(call: Call) -> object:
    return [{"subject": v.subject, "version": v.version} for v in call.page(await _uses(call))]


async def _list_subjects(call: Call) -> object:
    # Clients name the default context as ":.:", and all contexts as ":*:".
    prefix = re.sub(r"^:[.*]:", "", call.query.get("subjectPrefix", ""))
    hidden = call.flag("deleted", *_DELETED_ONLY)
    latest = await call.admin.list_subjects(prefix, include_deleted=hidden)
    return [each.subject for each in call.listed(latest)]


async def _list_versions(call: Call) -> object:
    hidden = call.flag("deleted", *_DELETED_ONLY)
    versions = await call.admin.list_subject_versions(call.subject, include_deleted=hidden)
    return [each.version for each in call.listed(versions)]


async def _version(call: Call) -> RegisteredSchema:
    return await call.admin.get_subject_version(
        call.subject, call.version, include_deleted=call.flag("deleted"), serialized=call.serialized
    )


async def _get_version(call: Call) -> object:
    return messages.version_json(await _version(call))


async def _get_version_text(call: Call) -> object:
    return (await _version(call)).schema.text


async def _list_referrers(call: Call) -> object:
    return call.page(await call.admin.list_referrers(call.subject, call.version))


async def _register(call: Call) -> object:
    fields = messages.decode(call.body)
    schema = messages.schema_of(fields)
    version = messages.number(fields, "version", Code.INVALID_VERSION)
    if schema_id := messages.number(fields, "id", Code.UNPROCESSABLE):
        added = await call.admin.import_schema(call.subject, schema, schema_id, version=version)
    else:
        added = await call.admin.register_schema(
            call.subject, schema, normalize=call.flag("normalize"), version=version
        )
    return {"id": added.schema_id}


async def _find(call: Call) -> object:
    found = await call.admin.find_schema(
        call.subject,
        messages.schema_of(messages.decode(call.body)),
        normalize=call.flag("normalize"),
        include_deleted=call.flag("deleted"),
        serialized=call.serialized,
    )
    return messages.version_json(found)


async def _delete_subject(call: Call) -> object:
    return await call.admin.delete_subject(call.subject, permanent=call.flag("permanent"))


async def _delete_version(call: Call) -> object:
    (number,) = await call.admin.delete_subject(
        call.subject, version=call.version, permanent=call.flag("permanent")
    )
    return number


async def _check(call: Call) -> object:
    schema = messages.schema_of(messages.decode(call.body))
    version = call.version if "version" in call.path else None
    problems = await call.admin.check_compatibility(call.subject, schema, version=version)
    return {
        "is_compatible": not problems,
        **({"messages": problems} if call.flag("verbose") else {}),
    }


async def _settings(call: Call, code: Code, *names: str) -> SubjectConfig:
    """Return the settings that apply. Raises `code` if a subject has none of its own by these names."""
    config = await call.admin.get_subject_config(call.subject)
    inherits = call.subject == ALL_SUBJECTS or call.flag("defaultToGlobal")
    if not inherits and not any(name in config.overridden for name in names):
        raise RestError(code, f"Subject {call.subject!r} has no {names[0]} setting of its own.")
    return config


def _config_json(config: SubjectConfig) -> object:
    normalize = {"normalize": config.normalize}
    is_shown = config.normalize or "normalize" in config.overridden
    return {"compatibilityLevel": config.compatibility, **(normalize if is_shown else {})}


async def _get_config(call: Call) -> object:
    missing = Code.COMPATIBILITY_NOT_CONFIGURED
    return _config_json(await _settings(call, missing, "compatibility", "normalize"))


async def _set_config(call: Call) -> object:
    fields, invalid = messages.decode(call.body), Code.INVALID_COMPATIBILITY
    # A response names the level "compatibilityLevel", and some clients send that back.
    name = "compatibility" if fields.get("compatibility") is not None else "compatibilityLevel"
    wanted: dict[str, Any] = {
        "compatibility": messages.choice(fields, name, LEVELS, invalid),
        "normalize": messages.field(fields, "normalize", bool, Code.UNPROCESSABLE),
    }
    for other, value in fields.items():
        if other not in (*wanted, "compatibilityLevel") and messages.has_content(value):
            why = f"This registry does not support the setting {other[:50]!r}. Remove the field."
            raise RestError(Code.UNPROCESSABLE, why)
    if not (given := {key: value for key, value in wanted.items() if value is not None}):
        raise RestError(invalid, f'Give "compatibility" as one of {", ".join(LEVELS)}.')
    await call.admin.alter_subject_config(call.subject, **given)
    return given


async def _delete_config(call: Call) -> object:
    before = await _settings(call, Code.SUBJECT_NOT_FOUND, "compatibility", "normalize")
    await call.admin.alter_subject_config(call.subject, unset=("compatibility", "normalize"))
    return _config_json(before)


async def _get_mode(call: Call) -> object:
    return {"mode": (await _settings(call, Code.MODE_NOT_CONFIGURED, "mode")).mode}


async def _set_mode(call: Call) -> object:
    mode = messages.choice(messages.decode(call.body), "mode", MODES, Code.INVALID_MODE)
    if mode is None:
        raise RestError(Code.INVALID_MODE, f'Give "mode" as one of {", ".join(MODES)}.')
    await call.admin.alter_subject_config(call.subject, mode=mode, force=call.flag("force"))
    return {"mode": mode}


async def _delete_mode(call: Call) -> object:
    before = await _settings(call, Code.SUBJECT_NOT_FOUND, "mode")
    await call.admin.alter_subject_config(call.subject, unset=("mode",))
    return {"mode": before.mode}


Handler = Callable[[Call], Awaitable[object]]
"""A function that returns a response's JSON. A string is a schema's text, which is sent unchanged."""
_CONFIG: Final = {"GET": _get_config, "PUT": _set_config, "DELETE": _delete_config}
_MODE: Final = {"GET": _get_mode, "PUT": _set_mode, "DELETE": _delete_mode}
ROUTES: Final[Mapping[str, Mapping[str, Handler]]] = {
    "/": {"GET": _constant({})},
    "/contexts": {"GET": _constant(["."])},
    "/schemas/types": {"GET": _constant(SCHEMA_TYPES)},
    "/schemas/ids/{id}": {"GET": _get_schema},
    "/schemas/ids/{id}/schema": {"GET": _get_schema_text},
    "/schemas/ids/{id}/subjects": {"GET": _get_schema_subjects},
    "/schemas/ids/{id}/versions": {"GET": _get_schema_versions},
    "/subjects": {"GET": _list_subjects},
    "/subjects/{subject}": {"POST": _find, "DELETE": _delete_subject},
    "/subjects/{subject}/versions": {"GET": _list_versions, "POST": _register},
    "/subjects/{subject}/versions/{version}": {"GET": _get_version, "DELETE": _delete_version},
    "/subjects/{subject}/versions/{version}/schema": {"GET": _get_version_text},
    "/subjects/{subject}/versions/{version}/referencedby": {"GET": _list_referrers},
    "/compatibility/subjects/{subject}/versions": {"POST": _check},
    "/compatibility/subjects/{subject}/versions/{version}": {"POST": _check},
    "/config": _CONFIG,
    "/config/{subject}": _CONFIG,
    "/mode": _MODE,
    "/mode/{subject}": _MODE,
}
_PATTERNS: Final = {
    re.compile(re.sub(r"{(\w+)}", r"(?P<\1>[^/]+)", path.rstrip("/")).encode() + b"/?"): handlers
    for path, handlers in ROUTES.items()
}


def route(method: str, raw_path: bytes) -> tuple[Handler, dict[str, str]]:
    """Return the handler and the decoded variables of a path. Raises RestError.

    The path is matched before it is decoded, because a subject's name may contain slashes.
    """
    for pattern, handlers in _PATTERNS.items():
        if found := pattern.fullmatch(raw_path):
            if method not in handlers:
                why = f"This path accepts only {', '.join(handlers)}."
                raise RestError(Code.METHOD_NOT_ALLOWED, why)
            try:
                parts = {k: unquote_to_bytes(v).decode() for k, v in found.groupdict().items()}
            except UnicodeDecodeError:
                raise RestError(Code.BAD_REQUEST, "The path is not valid UTF-8.") from None
            return handlers[method], parts
    raise RestError(Code.NOT_FOUND, "streamlog's schema registry does not serve this path.")
