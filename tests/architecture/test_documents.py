"""The links, commands, metrics, paths and tests that the documents name exist.

Other tests compare the generated pages with their source: `test_errors_page`, `test_settings_page`,
`test_metrics_page`, `test_cli_documentation` and `test_log_events`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

import typer.main

from contract.pages.commands import leaves
from jepsen_like.planted.bugs import BUGS, PATCHES
from streamlog.cli.main import build
from streamlog.node.metrics.catalog import SECTIONS
from streamlog.tools.testing import plugin
from tests.support.cases import for_each

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"
PAGES = sorted(
    [
        *(
            ROOT / name
            for name in ("README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", "SECURITY.md")
        ),
        *DOCS.rglob("*.md"),
        *(
            ROOT / folder / "README.md"
            for folder in ("examples", "deploy", "benchmarks", "jepsen_like")
        ),
    ]
)
METRICS = {metric.name for _, metrics in SECTIONS for metric in metrics}


def name_of(page: Path) -> str:
    """For the names of tests."""
    return str(page.relative_to(ROOT))


@cache
def prose(page: Path) -> str:
    """Return the page's text without its code blocks."""
    return re.sub(r"^```.*?^```", "", page.read_text(), flags=re.DOTALL | re.MULTILINE)


@cache
def anchors(page: Path) -> set[str]:
    """Of the page's headings, as renderers make them."""
    found = set()
    for heading in re.findall(r"^#+ (.*)$", prose(page), re.MULTILINE):
        plain = re.sub(r"[^\w\- ]", "", heading.lower())
        found.add(plain.replace(" ", "-"))
    return found


@for_each(PAGES, name_of)
def test_links_lead_somewhere(page: Path) -> None:
    """Each relative link names a file or folder of the project, and its anchor a heading there."""
    for target in re.findall(r"\]\(([^)\s]+)\)", prose(page)):
        if "://" in target or target.startswith("mailto:"):
            continue
        path, _, anchor = target.partition("#")
        there = (page.parent / path) if path else page
        assert there.exists(), target
        if anchor and there.suffix == ".md":
            assert anchor in anchors(there), target


def test_every_page_is_in_the_index() -> None:
    """The README or the manual's index leads to each page, and to each README of a folder."""
    linked = {
        (index.parent / path).resolve()
        for index in (ROOT / "README.md", DOCS / "README.md")
        for path in re.findall(r"\]\(([^)#:]+)", index.read_text())
    }
    missing = [
        name_of(page)
        for page in PAGES
        if page.parent != DOCS / "adr"
        and page != ROOT / "README.md"
        and not {page.resolve(), page.parent.resolve()} & linked
    ]
    assert not missing
    assert (DOCS / "adr" / "README.md").resolve() in linked


def words(page: Path) -> Iterator[str]:
    """What stands between backticks, outside of blocks."""
    yield from re.findall(r"`([^`\n]+)`", prose(page))


@for_each(PAGES, name_of)
def test_metrics_exist(page: Path) -> None:
    """What looks like a metric is one, or a part of one."""
    for name in re.findall(r"\bstreamlog_[a-z_]+\b", page.read_text()):
        bare = re.sub(r"_(bucket|sum|count)$", "", name)
        assert {name, bare} & METRICS or hasattr(plugin, name), name


def test_every_promise_names_tests_that_exist() -> None:
    """A page names tests for each guarantee, and every planted bug belongs to one."""
    guarantees = (DOCS / "explanation" / "guarantees.md").read_text()
    numbers = re.findall(r"^## (\d+)\. ", guarantees, re.MULTILINE)
    page = (DOCS / "internals" / "guarantee-tests.md").read_text()
    assert len(numbers) >= 10
    for number in numbers:
        text = page.partition(f"\n## Tests of guarantee {number}\n")[2].partition("\n#")[0]
        named = re.findall(r"`(tests/[\w/]+\.py)::(\w+)`", text)
        assert named, number
        for path, test in named:
            assert re.search(rf"def {test}\(", (ROOT / path).read_text()), f"{path}::{test}"
    lists = re.findall(r"^Planted bugs: [^.]+", page, re.MULTILINE)
    planted = set(re.findall(r"`([\w-]+)`", " ".join(lists)))
    assert planted == {bug.name for bug in BUGS}


def test_every_rule_names_bugs_and_tests_that_exist() -> None:
    """Each row of the table of rules names existing patches and tests, and each patch is in a row."""
    page = (ROOT / "jepsen_like" / "README.md").read_text()
    found = re.search(r"^### Rules\n.*?^\|---.*?\n(.*?)(?=^#)", page, re.DOTALL | re.MULTILINE)
    assert found is not None
    rows = [row.split("|")[1:-1] for row in found[1].splitlines() if row.startswith("|")]
    planted: set[str] = set()
    for rule, bugs, tests in rows:
        names = re.findall(r"`([^`]*)`", bugs)
        planted.update(names)
        named = re.findall(r"`([^`]*)`", tests)
        assert names, rule
        assert named, rule
        for each in named:
            path, _, test = each.partition("::")
            assert path.startswith("tests/"), each
            assert re.search(rf"def {test}\(", (ROOT / path).read_text()), each
    assert planted == {path.stem for path in PATCHES.glob("*.patch")}


@for_each(PAGES, name_of)
def test_paths_and_tests_exist(page: Path) -> None:
    """`folder/file` and `folder/file.py::name`, wherever they are named."""
    tops = "tests|streamlog|replication|jepsen_like|docs|deploy|examples|proto|benchmarks"
    for word in words(page):
        match = re.fullmatch(rf"((?:{tops})/[\w./-]+)(?:::(\w+))?", word)
        if match is None:
            continue
        path = ROOT / match[1]
        assert path.exists(), word
        assert match[2] is None or f"def {match[2]}(" in path.read_text(), word


def test_the_map_is_complete() -> None:
    """ARCHITECTURE.md names each folder of the package."""
    folders = {
        f"streamlog/{path.parent.name}" for path in (ROOT / "streamlog").glob("*/__init__.py")
    }
    assert folders - set(words(ROOT / "ARCHITECTURE.md")) == set()


def command_words() -> list[tuple[str, str]]:
    """Page and text of everything between backticks that begins with the command's name."""
    return [
        (name_of(page), word)
        for page in PAGES
        for word in words(page)
        if word.startswith("streamlog ")
    ]


def test_commands_in_sentences_exist() -> None:
    """`streamlog x y --z` is a command with that option, wherever it is named."""
    application: Any = typer.main.get_command(build())
    known = {path.removeprefix("streamlog "): leaf for path, leaf in leaves(application)}
    groups = {path.partition(" ")[0] for path in known} | {""}
    for page, word in command_words():
        parts = word.split()[1:]
        named = [part for part in parts if not part.startswith("-")]
        command = next(filter(None, (known.get(" ".join(named[:n])) for n in (3, 2, 1))), None)
        options = {part.partition("=")[0] for part in parts if re.match(r"--?[a-z]", part)}
        if command is None:
            assert " ".join(named[:1]) in groups, f"{page}: {word}"
            assert options <= {"--version", "--install-completion", "--help"}, f"{page}: {word}"
            continue
        allowed = {name for each in command.params for name in each.opts} | {"--help"}
        assert options <= allowed, f"{page}: {word}"


def test_targets_exist() -> None:
    """`make x` is a target, in sentences and in blocks."""
    targets = set(re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE))
    for page in PAGES:
        named = re.findall(r"(?:^|`|\$ )make ([a-z-]+)", page.read_text(), re.MULTILINE)
        assert set(named) <= targets, name_of(page)
