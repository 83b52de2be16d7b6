"""The overview of the Python API lists every public class, because the reference is built from it."""

import re
from pathlib import Path

import streamlog.client
import streamlog.client.sync

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "python-api.md"


def test_every_public_name_is_listed_once():
    first_cells = " ".join(re.findall(r"^\| (`.*?) \|", PAGE.read_text(), re.MULTILINE))
    blocking = [f"sync.{name}" for name in streamlog.client.sync.__all__]
    listed = re.findall(r"`([\w.]+)`", first_cells)
    assert sorted(listed) == sorted([*streamlog.client.__all__, *blocking])
