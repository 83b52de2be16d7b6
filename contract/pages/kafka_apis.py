"""Renders `docs/reference/kafka-apis.md` from the generated messages."""

from __future__ import annotations

from importlib import import_module
from pkgutil import iter_modules

from streamlog.protocols.kafka import messages
from streamlog.protocols.kafka.codec import Message

_HEAD = """# Kafka's APIs and versions

This page lists the Kafka APIs that a node's Kafka listener serves, with their versions. A request
for any other API closes the connection. [Permissions](permissions.md#kafka) lists the permissions
that each API requires.

Each API is served in every version that Kafka 3.9 or Kafka 4.1 serves, except for the preview of
share groups in 3.9. Clients therefore work even if they use fixed versions, or infer a Kafka
release from the ApiVersions response.

| key | API | versions |
|---|---|---|
"""


def message_classes(suffix: str = "") -> list[type[Message]]:
    """Return the message classes whose names end with `suffix`."""
    return [
        each
        for module in iter_modules(messages.__path__, f"{messages.__name__}.")
        for name, each in vars(import_module(module.name)).items()
        if name.endswith(suffix) and hasattr(each, "VERSIONS")
    ]


def render() -> str:
    """Return the page as Markdown."""
    rows = []
    for kind in sorted(message_classes("Request"), key=lambda kind: kind.KEY):
        first, *later = kind.VERSIONS
        versions = f"{first} to {later[-1]}" if later else first
        rows.append(f"| {kind.KEY} | {kind.__name__.removesuffix('Request')} | {versions} |\n")
    return _HEAD + "".join(rows)
