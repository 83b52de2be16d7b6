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
"""The fields of an item in each section of RabbitMQ's definitions file, by section name.

Each field maps to its default value, or to its type if the field is required.
"""
_TYPE_NAMES: Final = {str: "text", bool: "true or false", int: "a whole number", dict: "an object"}
_EXPORT_HINT: Final = "make it with 'rabbitmqctl export_definitions definitions.json'"


def read_definitions(content: bytes, vhost: str | None) -> Definitions:
    """Parse RabbitMQ's exported definitions, and return the items by section. Raises UnusableFile.

    The result has an extra section, "operator_policies". With `vhost`, other virtual hosts are left
    out, and items that name no virtual host belong to this one.
    """
    document = _parse_document(decode_text(content))
    definitions = {
        name: section for name, section in document.items() if section and isinstance(section, list)
    }
    for name, fields in FIELDS_BY_SECTION.items():
        if not isinstance(raw_items := document.get(name) or [], list):
            raise UnusableFile(f"has {name!r}, which must be a list")
        definitions[name] = [
            _parse_item(f"{name}[{index}]", raw_item, fields, vhost)
            for index, raw_item in enumerate(raw_items)
        ]
    if vhost is not None:
        _keep_only_vhost(definitions, vhost)
    definitions["operator_policies"] = [
        _parse_item(
            "an operator policy",
            _dict_or_empty(parameter.get("value")) | parameter,
            FIELDS_BY_SECTION["policies"],
            vhost,
        )
        for parameter in definitions["parameters"]
        if parameter["component"] == "operator_policy"
    ]
    return definitions


def _parse_document(text: str) -> DefinitionItem:
    try:
        document = json.loads(text)
    except json.JSONDecodeError as error:
        error_location = f"line {error.lineno}, column {error.colno}"
        raise UnusableFile(f"is not valid JSON at {error_location}; {_EXPORT_HINT}") from None
    except (ValueError, RecursionError):
        raise UnusableFile(f"has a value that is too long or too deep; {_EXPORT_HINT}") from None
    if not (isinstance(document, dict) and document.keys() & FIELDS_BY_SECTION.keys()):
        raise UnusableFile(f"has none of RabbitMQ's definitions, such as 'queues'; {_EXPORT_HINT}")
    return document


def _dict_or_empty(value: object) -> DefinitionItem:
    return value if isinstance(value, dict) else {}


def _parse_item(
    item_label: str, raw_item: object, defaults_by_field: DefinitionItem, vhost: str | None
) -> DefinitionItem:
    if not isinstance(raw_item, dict):
        raise UnusableFile(f"has {item_label}, which must be an object")
    # Erlang writes an empty object as an empty list.
    definition = {
        **defaults_by_field,
        "vhost": vhost,
        **{key: value for key, value in raw_item.items() if value not in (None, [])},
    }
    if "vhost" in defaults_by_field and definition["vhost"] is None:
        hint = (
            "as in the export of a single virtual host; name that one, with --vhost or in the URL"
        )
        raise UnusableFile(f"has {item_label} without a 'vhost', {hint}")
    for name, default in defaults_by_field.items():
        expected_type = default if isinstance(default, type) else type(default)
        if type(definition[name]) is not expected_type or (
            expected_type is str and not is_utf8_encodable(definition[name])
        ):
            raise UnusableFile(
                f"has {item_label}, whose {name!r} must be {_TYPE_NAMES[expected_type]}"
            )
    return definition


def _keep_only_vhost(definitions: Definitions, vhost: str) -> None:
    vhost_names = [definition["name"] for definition in definitions["vhosts"]]
    if vhost_names and vhost not in vhost_names:
        raise UnusableFile(
            f"has no virtual host {vhost!r}, but {', '.join(map(repr, vhost_names))}"
        )
    for section in FIELDS_BY_SECTION:
        field = "name" if section == "vhosts" else "vhost"
        definitions[section] = [
            definition for definition in definitions[section] if definition[field] == vhost
        ]
    user_names = {permission["user"] for permission in definitions["permissions"]}
    definitions["users"] = [user for user in definitions["users"] if user["name"] in user_names]
