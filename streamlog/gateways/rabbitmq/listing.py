"""Applies the query parameters with which RabbitMQ filters, sorts and pages a list."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from math import ceil
from typing import Any, Final

import re2

from streamlog.gateways.rabbitmq.call import JsonObject, bad_request

PAGE_SIZE_DEFAULT: Final = 100
PAGE_SIZE_MAX: Final = 500
PAGE_MAX: Final = 1_000_000
COLUMNS_MAX: Final = 200
PATTERN_MEMORY_BYTES_MAX: Final = 512 << 10


def select(resource: object, query: Mapping[str, str]) -> object:
    """Return the part of a resource, or of a list of them, that a request asks for."""
    columns = [column.split(".") for column in query.get("columns", "").split(",") if column]
    if len(columns) > COLUMNS_MAX:
        raise bad_request(f"A request may name at most {COLUMNS_MAX} columns.")
    if not isinstance(resource, list):
        return _with_columns(resource, columns)
    items: list[JsonObject] = resource
    if sort_path := query.get("sort"):
        items = sorted(items, key=lambda item: _sort_key(item, sort_path))
    if query.get("sort_reverse") == "true":
        items = items[::-1]
    if "page" not in query:
        return [_with_columns(item, columns) for item in items]
    page = _whole_number(query, "page", 1, PAGE_MAX)
    page_size = _whole_number(query, "page_size", PAGE_SIZE_DEFAULT, PAGE_SIZE_MAX)
    matches = _name_filter(query)
    matching_items = [item for item in items if matches(item.get("name", ""))]
    page_count = ceil(len(matching_items) / page_size)
    if page > max(page_count, 1):
        raise bad_request(f"The page {page} is out of range, because there are {page_count}.")
    page_items = matching_items[(page - 1) * page_size : page * page_size]
    return {
        "filtered_count": len(matching_items),
        "item_count": len(page_items),
        "items": [_with_columns(item, columns) for item in page_items],
        "page": page,
        "page_count": page_count,
        "page_size": page_size,
        "total_count": len(items),
    }


def _whole_number(query: Mapping[str, str], name: str, default: int, highest: int) -> int:
    text = query.get(name, str(default))
    if text.isdecimal() and len(text) < 10 and 1 <= int(text) <= highest:
        return int(text)
    raise bad_request(f"{name} is {text[:60]!r}, but must be from 1 to {highest:,}.")


def _name_filter(query: Mapping[str, str]) -> Callable[[str], object]:
    text = query.get("name", "")
    if query.get("use_regex") != "true":
        return lambda name: text.lower() in name.lower()
    options = re2.Options()  # RE2 needs linear time, so a pattern cannot stall other callers.
    options.log_errors = options.case_sensitive = False
    options.max_mem = PATTERN_MEMORY_BYTES_MAX
    try:
        search: Callable[[str], object] = re2.compile(text, options).search
    except re2.error:
        raise bad_request(f"The name {text[:60]!r} is not a regular expression of RE2.") from None
    return search


def _sort_key(item: Any, path: str) -> tuple[int, float, str]:
    """Return a key that puts missing values first, then numbers, and then all others as text."""
    for name in path.split("."):
        if not isinstance(item, dict) or (item := item.get(name)) is None:
            return 0, 0, ""
    return (1, item, "") if isinstance(item, int | float) else (2, 0, str(item))


def _with_columns(value: object, columns: list[list[str]]) -> object:
    """Return a JSON value with only the members that these paths name, or whole if there are none."""
    if not (isinstance(value, dict) and columns and all(columns)):
        return value
    return {
        name: _with_columns(member, paths)
        for name, member in value.items()
        if (paths := [column[1:] for column in columns if column[0] == name])
    }
