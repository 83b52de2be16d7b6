"""Renders `docs/reference/kafka-apis.md` from the generated messages.

python -m streamlog.protocols.kafka.documentation > docs/reference/kafka-apis.md
"""

from __future__ import annotations

import sys
from importlib import import_module
from pkgutil import iter_modules

from streamlog.protocols.kafka import messages
from streamlog.protocols.kafka.codec import Message

_HEAD = """# Kafka's APIs and versions

What a Kafka listener serves; generated, and compared with a node's answer by a test. Any other request
closes its connection. [permissions.md](permissions.md#kafka) has the rights that each needs.

Each API is served in every version that Kafka 3.9 or Kafka 4.1 serves, except for the preview of share
groups in 3.9. Clients that infer a Kafka release from ApiVersions, or use fixed versions, therefore work.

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


if __name__ == "__main__":
    sys.stdout.write(render())
