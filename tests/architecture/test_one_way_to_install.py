"""Pages, error messages and the container image all install streamlog in the same way."""

import re
import subprocess
import tomllib
from pathlib import Path

import pytest

from streamlog.client.extras import require_extra

ROOT = Path(__file__).parents[2]
EXTRAS = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
INSTALL = re.compile(r"\b(?:pip3?|pipx|uv tool|uv|poetry) (?:install|add) ([^`\n#&;|]*)")
THIS_PROJECT = re.compile(r"(?:\.|PATH_TO_THE_CLONE|streamlog[\w-]*)(?:\[.*\])?(?:[=<>~].*)?")
ALLOWED = re.compile(r"(?:\.|PATH_TO_THE_CLONE)(?:\[all(?:,spark)?\])?")
"""A clone with the extra `all`, or without extras for the client alone."""


def requirements(text: str) -> list[str]:
    """Return the arguments of install commands in the text that stand for this project."""
    words = [word for arguments in INSTALL.findall(text) for word in arguments.split()]
    bare = [re.sub(r"^['\"]+|['\"][\s\S]*|(?<=[\w\]])[.,]$", "", word) for word in words]
    return [word for word in bare if THIS_PROJECT.fullmatch(word)]


def test_every_text_installs_a_clone_with_the_extra_all():
    # Tests and the Makefile install for developers, and the hint is checked below.
    others = (":!tests", ":!Makefile", ":!.ci", ":!streamlog/client/extras.py")
    search = ["git", "grep", "-lIE", "install|add ", "--", ".", *others]
    found = {
        (name, requirement)
        for name in subprocess.check_output(search, cwd=ROOT, text=True).splitlines()
        for requirement in requirements((ROOT / name).read_text())
    }
    assert [each for each in sorted(found) if not ALLOWED.fullmatch(each[1])] == []
    for name in ("README.md", "deploy/image/Containerfile", "streamlog/cli/entry.py"):
        assert (name, ".[all]") in found
    assert ("docs/tutorials/install.md", ".") in found


@pytest.mark.parametrize(
    "command",
    [
        "Run pip install streamlog.",
        "`uv add streamlog-platform==0.1`",
        "pip install -U 'streamlog-platform[all]'",
        "pip install '.[server]'",
    ],
)
def test_other_ways_are_noticed(command):
    (requirement,) = requirements(command)
    assert not ALLOWED.fullmatch(requirement)


def test_the_hint_for_a_missing_package_installs_it():
    included = set(re.findall(r"\w+", EXTRAS["all"][0].partition("[")[2]))
    for extra in set(EXTRAS) - {"all"}:
        with pytest.raises(ModuleNotFoundError) as raised:
            require_extra(extra, "no_such_package")
        (requirement,) = requirements(str(raised.value))
        assert ALLOWED.fullmatch(requirement)
        assert extra in included or extra in requirement
