"""The manual lists exactly the paths and the error codes that the gateway has."""

import re
from pathlib import Path

from streamlog.gateways.registry.errors import ConfluentErrorCode
from streamlog.gateways.registry.routes import ROUTES

PAGE = Path(__file__).parents[5] / "docs" / "developers" / "schema-registry.md"


def test_every_path_is_listed_with_its_methods():
    rows = re.findall(r"^\| (`/.*) \| ([A-Z, ]+) \|$", PAGE.read_text(), re.MULTILINE)
    listed = {path: methods for paths, methods in rows for path in re.findall("`(.+?)`", paths)}
    assert listed == {path: ", ".join(handlers) for path, handlers in ROUTES.items()}


def test_every_code_is_listed():
    cells = re.findall(r"^\| ([\d, ]+) \|", PAGE.read_text(), re.MULTILINE)
    assert sorted(map(int, ", ".join(cells).split(", "))) == sorted(ConfluentErrorCode)
