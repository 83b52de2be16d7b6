"""Finds the handler of a request's method and path."""

from __future__ import annotations

import re
from collections.abc import Mapping
from http import HTTPStatus
from typing import Generic, TypeVar
from urllib.parse import unquote_to_bytes

from streamlog.gateways.rest.errors import HttpRefusal

HandlerT = TypeVar("HandlerT")


class Router(Generic[HandlerT]):
    """Matches requests against a table of routes, in which the first matching path counts.

    Args:
        routes: The handlers of each path, by method. `{name}` stands for any one part of a path.
        unknown_path_message: The message for a path that is not in the table.
    """

    def __init__(
        self, routes: Mapping[str, Mapping[str, HandlerT]], unknown_path_message: str
    ) -> None:
        self._handlers_by_pattern = {
            re.compile(
                re.sub(r"{(\w+)}", r"(?P<\1>[^/]+)", path.rstrip("/")).encode() + b"/?"
            ): handlers
            for path, handlers in routes.items()
        }
        self._unknown_path_message = unknown_path_message

    def match(self, method: str, raw_path: bytes) -> tuple[HandlerT, dict[str, str]]:
        """Return the handler and the decoded variables of a path. Raises HttpRefusal.

        The path is matched before it is decoded, because a variable may contain slashes.
        """
        for pattern, handlers in self._handlers_by_pattern.items():
            if match := pattern.fullmatch(raw_path):
                if method not in handlers:
                    error_message = f"This path accepts only {', '.join(handlers)}."
                    raise HttpRefusal(HTTPStatus.METHOD_NOT_ALLOWED, error_message)
                try:
                    return handlers[method], {
                        name: unquote_to_bytes(raw_value).decode()
                        for name, raw_value in match.groupdict().items()
                    }
                except UnicodeDecodeError:
                    error_message = "The path is not valid UTF-8."
                    raise HttpRefusal(HTTPStatus.BAD_REQUEST, error_message) from None
        raise HttpRefusal(HTTPStatus.NOT_FOUND, self._unknown_path_message)
