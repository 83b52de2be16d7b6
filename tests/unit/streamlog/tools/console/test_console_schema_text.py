"""The layout of schemas, and the comparison of two versions."""

import json
import random

import pytest

from streamlog.client import SchemaDefinition
from streamlog.tools.console import schema_text
from streamlog.tools.console.schema_text import diff_lines, schema_lines
from streamlog.tools.console.values import highlighted


def test_each_field_gets_a_line_and_the_meaning_stays():
    fields = [{"name": "a", "type": ["null", "int"]}, {"name": "b", "doc": 'é"\n' * 40, "x": []}]
    source = {"type": "record", "fields": fields}
    lines = schema_lines(SchemaDefinition(json.dumps(source)))
    assert lines[2:5] == ['  "fields": [', '    {"name": "a", "type": ["null", "int"]},', "    {"]
    assert json.loads("\n".join(lines)) == source
    assert ["".join(text for _, text in highlighted(line)) for line in lines] == lines


def test_only_changes_and_their_context_are_shown():
    old = [f"{n}," for n in range(20)] + ["last"]
    found = diff_lines(old, [*old[:-1], "last,", "new"])
    assert found == [
        ("skipped", None, None, "18 unchanged lines"),
        ("same", 19, 19, "18,"),
        ("same", 20, 20, "19,"),
        ("same", 21, 21, "last,"),
        ("added", None, 22, "new"),
    ]
    assert diff_lines(old, old) == []


@pytest.mark.parametrize("seconds", [1000, -1])
def test_the_changes_turn_the_old_text_into_the_new_one_even_if_time_is_up(monkeypatch, seconds):
    monkeypatch.setattr(schema_text, "COMPARE_TIMEOUT_S", seconds)
    for seed in range(50):
        choose = random.Random(seed)
        old = choose.choices("abcdef", k=60)
        new = [c for line in old for c in choose.choices([line, "", "xy"], [30, 1, 1])[0]]
        found = diff_lines(old, new)
        removed = {line.old_number for line in found if line.kind == "removed"}
        result = [line for number, line in enumerate(old, 1) if number not in removed]
        for line in found:
            if line.kind == "added":
                result.insert((line.new_number or 0) - 1, line.text)
        assert result == new, seed
