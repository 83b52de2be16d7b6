"""The messages that users and operators read have no home-made words for standard terms."""

import ast
import re
from pathlib import Path

from tests.support.source import nodes_of, text_of

ROOT = Path(__file__).parents[2]
HOME_MADE = re.compile(
    r"\b(anew|mend(s|ed)?|strangers?|whoever reaches|(open|closed) (node|cluster)s?)\b",
    re.IGNORECASE,
)


def test_no_text_of_a_node_or_a_command_has_a_home_made_word():
    found = [
        f"{path.relative_to(ROOT)}:{node.lineno}: {word[0]}"
        for package in ("streamlog", "replication", "consumer_groups")
        for path in sorted((ROOT / package).rglob("*.py"))
        if HOME_MADE.search(text_of(path))
        for node in nodes_of(path)
        if isinstance(node, ast.Constant)
        and isinstance(node.value, str)
        and (word := HOME_MADE.search(node.value))
    ]
    assert not found
