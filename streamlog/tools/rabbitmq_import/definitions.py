"""Reads a file of RabbitMQ's definitions, and fills in the fields that it may leave out.

Errors never quote the file's values, because it has password hashes and the URLs of shovels.
"""

from __future__ import annotations

import json
from typing import Any, Final

from streamlog.client.arguments import is_utf8_encodable
from streamlog.files.small_files import UnusableFile, decode_text

FILE_BYTES_MAX: Final = 64 << 20
DefinitionItem = dict[str, Any]
Definitions = dict[str, list[DefinitionItem]]

_NAME_FIELDS: Final[DefinitionItem] = {"vhost": str, "name": str}
_DECLARATION_FIELDS: Final[DefinitionItem] = {
    **_NAME_FIELDS,
    "durable": True,
    "auto_delete": False,
    "arguments": {},
}
_PERMISSION_FIELDS: Final[DefinitionItem] = {"vhost": str, "user": str, "write": str, "read": str}
FIELDS_BY_SECTION: Final[dict[str, DefinitionItem]] = {
    "vhosts": {"name": str, "metadata": {}},
    "exchanges": {**_DECLARATION_FIELDS, "type": str, "internal": False},
    "queues": _DECLARATION_FIELDS,
    "bindings": {
        "vhost": str,
        "source": str,
        "destination": str,
        "destination_type": "queue",
        "routing_key": "",
        "arguments": {},
    },
    "policies": {
        **_NAME_FIELDS,
        "pattern": str,
        "definition": {},
        "apply-to": "all",
        "priority": 0,
    },
    "parameters": {**_NAME_FIELDS, "component": str},
    "global_parameters": {"name": str},
    "users": {"name": str},
    "permissions": {**_PERMISSION_FIELDS, "configure": str},
    "topic_permissions": {**_PERMISSION_FIELDS, "exchange": str},
}
"""The default of each field, or its type if it is required."""
_TYPE_NAMES: Final = {str: "text", bool: "true or false", int: "a whole number", dict: "an object"}
_EXPORT_HINT: Final = "make it with 'rabbitmqctl export_definitions definitions.json'"


def read_definitions(content: bytes, vhost: str | None) -> Definitions:
    """Parse RabbitMQ's exported definitions, and return the items by section. Raises UnusableFile.

    The result has an extra section, "operator_policies". With `vhost`, other virtual hosts are left
    out, and items that name no virtual host belong to this one.
    """
    document = _parse_document(decode_text(content))
    found = {name: e for name, e in document.items() if e and isinstance(e, list)}
    for name, fields in FIELDS_BY_SECTION.items():
        if not isinstance(items := document.get(name) or [], list):
            raise UnusableFile(f"has {name!r}, which must be a list")
        found[name] = [
            _parse_item(f"{name}[{n}]", each, fields, vhost) for n, each in enumerate(items)
        ]
    if vhost is not None:
        _keep_only_vhost(found, vhost)
    found["operator_policies"] = [
        _parse_item(
            "an operator policy",
            _dict_or_empty(e.get("value")) | e,
            FIELDS_BY_SECTION["policies"],
            vhost,
        )
        for e in found["parameters"]
        if e["component"] == "operator_policy"
    ]
    return found


def _parse_document(text: str) -> DefinitionItem:
    try:
        document = json.loads(text)
    except json.JSONDecodeError as error:
        where = f"line {error.lineno}, column {error.colno}"
        raise UnusableFile(f"is not valid JSON at {where}; {_EXPORT_HINT}") from None
    except (ValueError, RecursionError):
        raise UnusableFile(f"has a value that is too long or too deep; {_EXPORT_HINT}") from None
    if not (isinstance(document, dict) and document.keys() & FIELDS_BY_SECTION.keys()):
        raise UnusableFile(f"has none of RabbitMQ's definitions, such as 'queues'; {_EXPORT_HINT}")
    return document


def _dict_or_empty(value: object) -> DefinitionItem:
    return value if isinstance(value, dict) else {}


def _parse_item(
    where: str, raw_item: object, fields: DefinitionItem, vhost: str | None
) -> DefinitionItem:
    if not isinstance(raw_item, dict):
        raise UnusableFile(f"has {where}, which must be an object")
    # Erlang writes an empty object as an empty list.
    item = {**fields, "vhost": vhost, **{k: v for k, v in raw_item.items() if v not in (None, [])}}
    if "vhost" in fields and item["vhost"] is None:
        why = "as in the export of a single virtual host; name that one with --vhost"
        raise UnusableFile(f"has {where} without a 'vhost', {why}")
    for name, default in fields.items():
        kind = default if isinstance(default, type) else type(default)
        if type(item[name]) is not kind or (kind is str and not is_utf8_encodable(item[name])):
            raise UnusableFile(f"has {where}, whose {name!r} must be {_TYPE_NAMES[kind]}")
    return item


def _keep_only_vhost(found: Definitions, vhost: str) -> None:
    known = [each["name"] for each in found["vhosts"]]
    if known and vhost not in known:
        raise UnusableFile(f"has no virtual host {vhost!r}, but {', '.join(map(repr, known))}")
    for name in FIELDS_BY_SECTION:
        field = "name" if name == "vhosts" else "vhost"
        found[name] = [each for each in found[name] if each[field] == vhost]
    users = {each["user"] for each in found["permissions"]}
    found["users"] = [each for each in found["users"] if each["name"] in users]
