"""Each normative statement has either a test or a reason why it has none."""

from importlib import import_module
from pathlib import Path

import pytest

from tests.mqtt.packets import V3, V5
from tests.mqtt.statements import ALL, UNTESTED, expand


def parameters():
    """Yield the parameters of all tests in this folder, including tests that were deselected."""
    for file in Path(__file__).parent.glob("test_*.py"):
        for name, test in vars(import_module(f"tests.mqtt.{file.stem}")).items():
            for mark in getattr(test, "pytestmark", []) if name.startswith("test_") else []:
                if mark.name == "parametrize":
                    yield from mark.args[1]


@pytest.mark.parametrize(("version", "count"), [(V3, 141), (V5, 251)])
def test_each_statement_has_a_test_or_a_reason(version, count):
    tested = " ".join(
        mark.args[0]
        for case in parameters()
        for mark in getattr(case, "marks", [])
        if mark.name == "statements" and case.values[0] == version
    )
    untested = expand(" ".join(ids.get(version, "") for ids in UNTESTED.values()))
    assert expand(tested) == expand(ALL[version]) - untested
    assert len(expand(tested) | untested) == count
