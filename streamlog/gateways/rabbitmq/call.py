"""Defines a request to the management API, and the forms of its reply."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from http import HTTPStatus
from typing import Any, Final, NamedTuple, TypeVar

from streamlog.client import Admin
from streamlog.client.arguments import is_utf8_encodable
from streamlog.gateways.rest.errors import HttpRefusal

ItemT = TypeVar("ItemT")
JsonObject = dict[str, Any]

ANONYMOUS_USER: Final = "guest"
"""The name of a caller or a connection without a login."""
DEFAULT_EXCHANGE_IN_PATHS: Final = "amq.default"
_TYPE_NAMES: Final = {str: "text", bool: "true or false", int: "a whole number", dict: "an object"}


class Reply(NamedTuple):
    """A response that is sent as it is. A handler may instead return the JSON of a resource."""

    status: HTTPStatus = HTTPStatus.OK
    content: object = None
    location: str = ""


NO_CONTENT: Final = Reply(HTTPStatus.NO_CONTENT)


def declared(is_new: bool) -> Reply:
    """Return the reply to a PUT, which says whether the resource is new."""
    return Reply(HTTPStatus.CREATED) if is_new else NO_CONTENT


def bad_request(message: str) -> HttpRefusal:
    """Return the refusal of an invalid request."""
    return HttpRefusal(HTTPStatus.BAD_REQUEST, message)


def not_found() -> HttpRefusal:
    """Return RabbitMQ's refusal for a resource that does not exist."""
    return HttpRefusal(HTTPStatus.NOT_FOUND, "Not Found")


def require_one(items: Iterable[ItemT]) -> ItemT:
    """Return the first of the items that a lookup has found. Raises HttpRefusal if there is none."""
    for item in items:
        return item
    raise not_found()


def node_name(node_id: int) -> str:
    """Return a node's name in the form of RabbitMQ, at whose `@` some tools split it."""
    return f"streamlog@node-{node_id}"


@dataclass(frozen=True)
class ManagementCall:
    """One request, with the caller's admin client. The methods raise HttpRefusal if it is invalid."""

    admin: Admin
    path: Mapping[str, str]
    """The variable parts of the path, by their names in ROUTES."""
    query: Mapping[str, str]
    body: bytes

    @property
    def vhost(self) -> str:
        """The virtual host in the path."""
        return self.path["vhost"]

    def exchange_name(self, variable: str = "exchange") -> str:
        """Return the exchange in the path, which is "" for the default exchange."""
        return "" if self.path[variable] == DEFAULT_EXCHANGE_IN_PATHS else self.path[variable]

    def has_flag(self, parameter: str) -> bool:
        """Return whether a query parameter is "true"."""
        return self.query.get(parameter, "").lower() == "true"

    @cached_property
    def fields(self) -> JsonObject:
        """The members of the body's JSON object, without those that are null."""
        with suppress(ValueError, RecursionError):
            if isinstance(document := json.loads(self.body or b"{}"), dict):
                return {name: value for name, value in document.items() if value is not None}
        raise bad_request("The body must be a JSON object.")

    def field(self, name: str, kind: type[ItemT], default: ItemT | None = None) -> ItemT:
        """Return a member of the body, which is required unless it has a default."""
        if (value := self.fields.get(name, default)) is None:
            raise bad_request(f"The body lacks {name!r}, which must be {_TYPE_NAMES[kind]}.")
        # RabbitMQ accepts these spellings, which its own tools send.
        if kind is bool and value in ("true", "false"):
            value = value == "true"
        elif kind is int and isinstance(value, str) and value.isdecimal() and len(value) < 19:
            value = int(value)
        elif kind is dict and value == []:
            value = {}
        if type(value) is not kind or (isinstance(value, str) and not is_utf8_encodable(value)):
            shown_value = "" if name == "password" else f" is {json.dumps(value)[:60]}, but"
            raise bad_request(f"{name!r}{shown_value} must be {_TYPE_NAMES[kind]}.")
        return value


Handler = Callable[[ManagementCall], Awaitable[object]]
