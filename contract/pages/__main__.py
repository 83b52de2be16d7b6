"""Writes every generated page and monitoring file. `make pages` runs it."""

from pathlib import Path

from contract.pages import (
    commands,
    configuration,
    errors,
    kafka_apis,
    metrics,
    monitoring,
    permissions,
)

ROOT = Path(__file__).parents[2]

for path, content in {
    "docs/reference/commands.md": commands.render(),
    "docs/reference/configuration.md": configuration.render(),
    "docs/reference/errors.md": errors.render(),
    "docs/reference/kafka-apis.md": kafka_apis.render(),
    "docs/reference/metrics.md": metrics.render(),
    "docs/reference/permissions.md": permissions.render(),
    **monitoring.files(),
}.items():
    (ROOT / path).write_text(content)
