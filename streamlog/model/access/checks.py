"""Validates a single user, API key, role member, ACL or quota, without regard to other entries."""

from __future__ import annotations

import hashlib
import re
import unicodedata
from typing import Final, assert_never

from streamlog.model.access import scram, topic_filters
from streamlog.model.access.entries import (
    ANY,
    KEY_ID_PATTERN,
    OIDC_PREFIX,
    OPERATIONS_BY_RESOURCE_TYPE,
    ROLE_PREFIX,
    USER_PREFIX,
    AccessEntry,
    Acl,
    ApiKey,
    Operation,
    Quota,
    ResourceType,
    RoleMember,
    User,
)
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.redaction import redact_and_truncate
from streamlog.model.subjects import SUBJECT_CHARACTERS_MAX

TEXT_CHARACTERS_MAX: Final = 255
EXPIRY_MS_MAX: Final = 253_402_214_400_000
"""The latest expiry of an API key, which is in the year 9999."""
_NAME_PATTERN = r"[a-zA-Z0-9._@-]{1,128}"
_NAME_DESCRIPTION = "1 to 128 characters of [a-zA-Z0-9._@-]"
_USER_PATTERN = rf"{_NAME_PATTERN}|{OIDC_PREFIX}\S{{1,250}}"
_USER_DESCRIPTION = f"{_NAME_DESCRIPTION}, or {OIDC_PREFIX}NAME"
_VHOST_PATTERN = "[a-zA-Z0-9_-]{1,62}"
_EXCHANGE_DESCRIPTION = (
    f"VHOST/EXCHANGE, such as default/events in the virtual host '/', or {ANY} alone; 'streamlog"
    " messaging vhost list' shows how ACLs name each virtual host"
)
ROLE_CHARACTERS_MAX: Final = 512
_ROLE_DESCRIPTION = (
    f"1 to {ROLE_CHARACTERS_MAX} characters, without control characters and without a space at"
    f" either end; {ANY} is not a role"
)
_INVISIBLE_CATEGORIES: Final = frozenset({"Cc", "Cf", "Cs", "Zl", "Zp"})
"""The Unicode categories of control characters, surrogates and line breaks."""
_ZERO_WIDTH_JOINERS: Final = "\u200c\u200d"
"""The invisible characters that are allowed, because Persian and Indic scripts need them in words."""


def is_valid_role_name(name: str) -> bool:
    """Return whether a role may have this name. Identity providers use paths, URLs and plain words."""
    if not 0 < len(name) <= ROLE_CHARACTERS_MAX or name == ANY or name != name.strip():
        return False
    return name.isprintable() or all(
        character in _ZERO_WIDTH_JOINERS
        or unicodedata.category(character) not in _INVISIBLE_CATEGORIES
        for character in name
    )


def check_entry(entry: AccessEntry) -> None:
    """Raise StreamlogError(INVALID_REQUEST) for an invalid entry, naming the field and its range."""
    match entry:
        case User():
            _require_field_matches("name", entry.name, _NAME_PATTERN, _NAME_DESCRIPTION)
            unused_mechanisms = list(scram.MECHANISMS)
            for credential in entry.credentials:
                allowed_description = f"{' or '.join(scram.MECHANISMS)}, each once"
                _require_valid_field(
                    credential.mechanism in unused_mechanisms,
                    "mechanism",
                    credential.mechanism,
                    allowed_description,
                )
                unused_mechanisms.remove(credential.mechanism)
                _check_credential(credential)
        case ApiKey():
            _require_field_matches(
                "key_id", entry.key_id, KEY_ID_PATTERN, "16 lower-case hexadecimal digits"
            )
            _require_field_matches("user", entry.user, _NAME_PATTERN, _NAME_DESCRIPTION)
            _require_in_range("the length of token_hash", len(entry.token_hash), 32, 32)
            _require_in_range("expires_at_ms", entry.expires_at_ms, 0, EXPIRY_MS_MAX)
            allowed_description = f"at most {TEXT_CHARACTERS_MAX} printable characters"
            _require_field_matches(
                "description",
                entry.description,
                f".{{0,{TEXT_CHARACTERS_MAX}}}",
                allowed_description,
            )
        case RoleMember():
            _require_valid_field(
                is_valid_role_name(entry.role), "role", entry.role, _ROLE_DESCRIPTION
            )
            _require_field_matches("user", entry.user, _USER_PATTERN, _USER_DESCRIPTION)
        case Acl():
            _check_acl(entry)
        case Quota():
            _require_field_matches(
                "user", entry.user, rf"{_USER_PATTERN}|\*", f"{_USER_DESCRIPTION}, or {ANY}"
            )
        case _:
            assert_never(entry)


def _check_credential(credential: scram.ScramCredential) -> None:
    digest_size_bytes = hashlib.new(scram.MECHANISMS[credential.mechanism]).digest_size
    _require_in_range(
        "iterations", credential.iterations, scram.ITERATIONS_MIN, scram.ITERATIONS_MAX
    )
    _require_in_range("the length of salt", len(credential.salt), 16, 64)
    _require_in_range(
        "the length of stored_key", len(credential.stored_key), digest_size_bytes, digest_size_bytes
    )
    _require_in_range(
        "the length of server_key", len(credential.server_key), digest_size_bytes, digest_size_bytes
    )


def _check_acl(acl: Acl) -> None:
    if acl.principal.startswith(ROLE_PREFIX):
        is_role = is_valid_role_name(acl.principal.removeprefix(ROLE_PREFIX))
        _require_valid_field(
            is_role, "principal", acl.principal, f"{ROLE_PREFIX} followed by {_ROLE_DESCRIPTION}"
        )
    else:
        allowed_form = rf"{USER_PREFIX}({_USER_PATTERN}|\*)"
        _require_field_matches(
            "principal",
            acl.principal,
            allowed_form,
            f"{USER_PREFIX}NAME, {ROLE_PREFIX}NAME or {USER_PREFIX}{ANY}",
        )
    operations = (*OPERATIONS_BY_RESOURCE_TYPE[acl.resource_type], Operation.ALL)
    operation_names = ", ".join(operation.name for operation in operations)
    allowed_description = f"one that {acl.resource_type.with_article} has: {operation_names}"
    _require_valid_field(
        acl.operation in operations, "operation", acl.operation.name, allowed_description
    )
    if acl.name == ANY and not acl.prefixed:
        return
    can_have_name = acl.resource_type is not ResourceType.CLUSTER
    _require_valid_field(can_have_name, "name", acl.name, f"{ANY} for the cluster, and no prefix")
    if acl.resource_type is ResourceType.MQTT_TOPIC:
        if acl.prefixed:
            is_valid = topic_filters.is_valid_prefix
            allowed_form = topic_filters.PREFIX_DESCRIPTION
        else:
            is_valid = topic_filters.is_valid_filter
            allowed_form = topic_filters.FILTER_DESCRIPTION
        _require_valid_field(is_valid(acl.name), "name", acl.name, allowed_form)
        return
    if acl.resource_type is ResourceType.EXCHANGE:
        allowed_form = _VHOST_PATTERN + ("(/[^*]{0,255})?" if acl.prefixed else "/[^*]{1,255}")
        _require_field_matches("name", acl.name, allowed_form, _EXCHANGE_DESCRIPTION)
        return
    character_class = "[a-zA-Z0-9._-]" if acl.resource_type is ResourceType.TOPIC else "[^*]"
    characters_max = SUBJECT_CHARACTERS_MAX if acl.resource_type is ResourceType.SUBJECT else 249
    allowed_description = f"1 to {characters_max} characters of {character_class}, or {ANY} alone; a prefix has no {ANY}"
    _require_field_matches(
        "name", acl.name, f"{character_class}{{1,{characters_max}}}", allowed_description
    )


def _require_field_matches(field: str, value: str, pattern: str, allowed_description: str) -> None:
    is_valid = re.fullmatch(pattern, value) is not None and value.isprintable()
    _require_valid_field(is_valid, field, value, allowed_description)


def _require_in_range(field: str, value: int, minimum: int, maximum: int) -> None:
    _require_valid_field(
        minimum <= value <= maximum,
        field,
        value,
        f"{minimum} to {maximum}" if minimum < maximum else str(minimum),
    )


def _require_valid_field(
    is_valid: bool, field: str, value: str | int, allowed_description: str
) -> None:
    if not is_valid:
        redacted_value = (
            redact_and_truncate(value, TEXT_CHARACTERS_MAX) if isinstance(value, str) else value
        )
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"{field} is {redacted_value!r}, it must be {allowed_description}",
            {"field": field, "value": str(redacted_value)},
        )
