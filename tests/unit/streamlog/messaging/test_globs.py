"""Patterns match as they do in Redis, and none of them takes long."""

import random
from fnmatch import fnmatchcase

import pytest

from streamlog.model.messaging.globs import compile_glob


@pytest.mark.parametrize(
    ("pattern", "matching", "other"),
    [
        ("h[^e]llo", "hallo", "hello"),
        ("h[c-a]", "hb", "h-"),
        (r"a\*", "a*", "ab"),
        (r"[\]x]", "]", "\\"),
        ("[!a]", "!", "b"),
        ("[ab", "b", "[ab"),
        ("a\\", "a\\", "a"),
        ("??", "é", "éé"),
        ("a.*", "a.\n", "ab"),
        ("*a" * 120 + "b", "a" * 254 + "b", "a" * 255),
    ],
)
def test_examples(pattern, matching, other):
    assert (compile_glob(pattern)(matching), compile_glob(pattern)(other)) == (True, False)


def test_wildcards_agree_with_fnmatch_and_any_text_is_a_pattern():
    rng = random.Random(1)
    for _ in range(2_000):
        pattern = "".join(rng.choices(["a", "b", "*", "*", "?", "[bc]"], k=rng.randrange(7)))
        name = "".join(rng.choices("abc", k=rng.randrange(7)))
        assert compile_glob(pattern)(name) == fnmatchcase(name, pattern), (pattern, name)
        noise = "".join(rng.choices("[]^-\\*?a(é%", k=8))
        assert not compile_glob(f"x{noise}")(name)
