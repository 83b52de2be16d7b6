"""The blocking client has the names of the other one, but for those that docs/developers/client.md tells."""

from __future__ import annotations

from inspect import signature
from pathlib import Path

import pytest

from streamlog import client
from streamlog.client import sync

PAGE = Path(__file__).parents[4] / "docs" / "developers" / "client.md"
WITHOUT = {
    "Admin": set[str](),
    "Producer": {"refresh_soon", "room", "writer"},
    "Table": set[str](),
    "TableWatch": set[str](),
    "Consumer": {"batches", "next_records", "stored_batches"},
}
OF_PARTS = {
    "Admin": set[str](),
    "Producer": {"start", "unacknowledged_records"},  # entering does it; for its own end
    "Table": set[str](),
    "TableWatch": set[str](),
    # For the worker and the blocking face.
    "Consumer": {
        "deserialize",
        "end",
        "hand_out_as_stored",
        "lease",
        "listen",
        "new_producer",
        "take_back",
    },
}


def names(of: type) -> set[str]:
    """Public ones."""
    return {name for name in dir(of) if not name.startswith("_")}


@pytest.mark.parametrize("name", sorted(WITHOUT))
def test_names_are_the_same(name: str) -> None:
    """What is missing is named where the page is about it, and nothing else is missing."""
    plain, blocking = names(getattr(client, name)), names(getattr(sync, name))
    assert plain - blocking == WITHOUT[name] | OF_PARTS[name]
    assert blocking <= plain
    section = PAGE.read_text().partition("\n## Without asyncio\n")[2].partition("\n## ")[0]
    assert [missing for missing in sorted(WITHOUT[name]) if f"`{missing}`" not in section] == []


def test_workers_take_the_same_arguments() -> None:
    """In the same order."""
    plain, blocking = (list(signature(face.Worker).parameters) for face in (client, sync))
    assert plain == blocking
