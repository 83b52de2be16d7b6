"""MkDocs hooks that turn the repository's Markdown into the manual's web site.

The pages are written to be read in the repository, and these hooks adapt them:

- Every page keeps its path from the top of the repository, so relative links work unchanged.
- The navigation is derived from the tables of docs/README.md.
- A source file or folder that a page links to gets a page that shows it.
- Each section of the Python API's overview gets a page that is generated from the docstrings.
- Markdown that GitHub accepts is rewritten where Python-Markdown would misread it.
"""

from __future__ import annotations

import json
import posixpath
import re
from collections.abc import Iterator
from enum import Enum
from operator import attrgetter
from pathlib import Path
from typing import Any

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page
from mkdocs.utils import get_relative_url

import streamlog.client.sync

ROOT = Path(__file__).parents[2]
HOME = "README.md"
INDEX = "docs/README.md"
API = "docs/reference/python-api.md"
STYLE = "docs/site/style.css"
MERMAID = "var/mermaid/mermaid.min.js"
"""The script that draws diagrams. Without it, the site shows their source text."""
PICTURES = (".png", ".jpg", ".svg")
SEARCH_BOOSTS = {
    "docs/adr/": 0.3,
    "docs/reference/grpc-api": 0.3,
    "docs/reference/python-api-blocking": 0.3,
    "docs/developers/": 2,
    "docs/operators/": 2,
}
"""Weights by the start of a path, which put the guides first in search results."""

FENCE = re.compile(r"(^ *```.*?^ *```[^\n]*$)", re.DOTALL | re.MULTILINE)
LINK = re.compile(r"(?<=\]\()(?![a-z]+:|#)([^)\s#]+)(#[^)\s]*)?(?=\))")
ROW = re.compile(r"^(?:\||-) \[([^\]]+)\]\(([^)#]+)\)", re.MULTILINE)
ITEM = re.compile(r"( *)(?:[-*]|\d+\.) +")
API_NAME = re.compile(r"`((?:sync\.)?[A-Z]\w+)`")


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Collect the pages under docs/ and everything that they link to, and set the navigation."""
    site = Files([file for file in files if file.src_dir != config.docs_dir])

    def copy(path: str) -> None:
        site.append(File(path, str(ROOT), config.site_dir, config.use_directory_urls))

    def generate(path: str, text: str) -> None:
        site.append(File.generated(config, path, content=text))

    copy(STYLE)
    if (ROOT / MERMAID).exists():
        copy(MERMAID)
    for _, path, text in _api_pages():
        generate(path, text)
    waiting = [HOME, *(_path_of(page) for page in sorted((ROOT / "docs").rglob("*.md")))]
    while waiting:
        target = waiting.pop()
        page = _page_for(target)
        if page in site.src_uris or not (ROOT / target).exists():
            continue  # MkDocs reports a link that leads nowhere.
        if (ROOT / page).is_file():
            copy(page)
        else:
            generate(page, _source_page(target))
        if page.endswith(".md"):
            waiting += _targets(page, site.src_uris[page].content_string)

    config.nav = _navigation()
    listed = set(_paths_in(config.nav))
    for file in site.documentation_pages():
        # A page under docs/ that the index lacks stays included, so that MkDocs reports it.
        if file.src_uri not in listed and not file.src_uri.startswith("docs/"):
            file.inclusion = InclusionLevel.NOT_IN_NAV
    return site


def on_page_markdown(markdown: str, page: Page, files: Files, **_: Any) -> str:
    """Adapt the links, lists and tables of a page to the site."""
    path = page.file.src_uri
    for prefix, boost in SEARCH_BOOSTS.items():
        if path.startswith(prefix):
            page.meta["search"] = {"boost": boost}
    if (ROOT / path.removesuffix(".md")).is_file():
        page.meta["search"] = {"exclude": True}  # Source code would drown the manual.
    if path in (HOME, INDEX):
        page.meta["hide"] = ["navigation"]
    if path == API:
        markdown = _with_api_links(markdown)
    if MERMAID not in files.src_uris:
        markdown = markdown.replace("```mermaid", "```text")

    def link(found: re.Match[str]) -> str:
        return _relative(_page_for(_resolve(path, found[1])), path) + (found[2] or "")

    parts = FENCE.split(markdown)
    parts[::2] = [LINK.sub(link, prose) for prose in parts[::2]]
    return _from_github("".join(parts))


def on_page_content(html: str, page: Page, **_: Any) -> str:
    """Load the local Mermaid where there are diagrams, or the theme would fetch it from a CDN."""
    if '<pre class="mermaid">' not in html:
        return html
    return f'{html}\n<script src="{get_relative_url(MERMAID, page.url)}"></script>'


def _path_of(file: Path) -> str:
    return file.relative_to(ROOT).as_posix()


def _resolve(page: str, link: str) -> str:
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), link))


def _relative(target: str, page: str) -> str:
    return posixpath.relpath(target, posixpath.dirname(page) or ".")


def _targets(page: str, text: str) -> list[str]:
    """Return the repository paths that a page links to."""
    return [_resolve(page, link) for link, _ in LINK.findall("".join(FENCE.split(text)[::2]))]


def _page_for(target: str) -> str:
    """Return the path of the page or picture that stands for a path of the repository."""
    if (ROOT / target).is_dir():
        return posixpath.normpath(f"{target}/README.md")
    return target if target.endswith((".md", *PICTURES)) else f"{target}.md"


def _source_page(target: str) -> str:
    """Return Markdown that shows a file, or that lists the files of a folder."""
    source = ROOT / target
    if source.is_dir():
        names = sorted(each.name for each in source.iterdir() if each.name != "__pycache__")
        listing = "".join(f"- `{name}`\n" for name in names)
        return f"# {target}/\nThis folder of the repository contains:\n\n{listing}"
    text = source.read_text(errors="replace").rstrip()
    return f"# {target}\n\n``````{source.suffix[1:] or 'text'}\n{text}\n``````\n"


def _sections(page: str) -> list[tuple[str, str]]:
    """Return the title and the text of each second-level section of a page."""
    parts = re.split(r"^## (.*)\n", (ROOT / page).read_text(), flags=re.MULTILINE)
    return list(zip(parts[1::2], parts[2::2], strict=True))


def _navigation() -> list[Any]:
    """Return a tab for each section of the index, with the pages that begin its rows."""
    navigation: list[Any] = [{"Home": HOME}, {"Contents": INDEX}]
    listed = {HOME, INDEX}
    for section, text in _sections(INDEX):
        entries = []
        for title, link in ROW.findall(text):
            page = _page_for(_resolve(INDEX, link))
            if page not in listed:
                listed.add(page)
                below = _pages_below(page)
                entries.append({title: [page, *below] if below else page})
        if entries:
            navigation.append({section: entries})
    return navigation


def _pages_below(page: str) -> list[Any]:
    """Return the navigation entries of the pages for which this page is the index."""
    if page == API:
        return [{title: path} for title, path, _ in _api_pages()]
    if page.startswith("docs/") and page.endswith("/README.md"):
        siblings = map(_path_of, sorted((ROOT / page).parent.glob("*.md")))
        return [sibling for sibling in siblings if sibling != page]
    return []


def _paths_in(entry: Any) -> Iterator[str]:
    if isinstance(entry, str):
        yield entry
    else:
        for each in entry.values() if isinstance(entry, dict) else entry:
            yield from _paths_in(each)


def _api_pages() -> Iterator[tuple[str, str, str]]:
    """Yield a title, a path and Markdown for each section of the overview that lists classes."""
    for title, text in _sections(API):
        first_cells = re.findall(r"^\| (`.*?) \|", text, re.MULTILINE)
        if names := API_NAME.findall(" ".join(first_cells)):
            slug = re.sub(r"\W+", "-", title.lower())
            introduction = text.partition("\n|")[0]
            classes = "".join(map(_api_directive, names))
            path = API.replace(".md", f"-{slug}.md")
            yield title, path, f"# Python API: {title}\n{introduction}\n{classes}"


def _api_directive(name: str) -> str:
    """Return the block that makes mkdocstrings document a class."""
    kind = attrgetter(name)(streamlog.client)
    is_error = issubclass(kind, BaseException)
    # Only the bases of exceptions are public. Inherited members would repeat for each exception.
    options = {"show_bases": is_error, "inherited_members": not is_error}
    options |= {"heading": name, "toc_label": name, "show_if_no_docstring": issubclass(kind, Enum)}
    return f"::: streamlog.client.{name}\n    options: {json.dumps(options)}\n\n"


def _with_api_links(markdown: str) -> str:
    """Link each class in the overview's tables to its generated documentation."""

    def linked(cell: re.Match[str]) -> str:
        return API_NAME.sub(r"[`\1`][streamlog.client.\1]", cell[0])

    return re.sub(r"^\| `.*? \|", linked, markdown, flags=re.MULTILINE)


def _from_github(markdown: str) -> str:
    """Rewrite GitHub's Markdown so that Python-Markdown finds the same lists and tables.

    Python-Markdown needs a blank line before a list or table, and four spaces for each level of a
    list. In a table, it keeps the backslash of an escaped bar in code.
    """
    lines: list[str] = []
    indents: list[int] = []  # For each open list item, the column at which its text begins.
    fence = ""
    item_has_paragraphs = False
    for line in markdown.splitlines():
        text = line.lstrip(" ")
        indent = len(line) - len(text)
        previous = lines[-1].strip() if lines else ""
        item = None if fence else ITEM.match(line)
        depth = len(indents)
        if text and not fence and (item or not previous or text.startswith(("#", "```"))):
            indents = [column for column in indents if column <= indent]
        if item:
            is_new_list = depth == 0 and (not text[0].isdigit() or text.startswith("1."))
            if depth == 0 and previous and not is_new_list:
                item = None  # A sentence wraps before a number.
            elif previous and (is_new_list or item_has_paragraphs):
                lines.append("")
        elif not fence and previous and text.startswith("|") and not previous.startswith("|"):
            lines.append("")
        if item:
            line = "    " * len(indents) + text
            indents.append(item.end())
            item_has_paragraphs = False
        elif indents and text:
            line = "    " * len(indents) + line[min(indent, indents[-1]) :]
            item_has_paragraphs |= not previous
        if not fence and text.startswith("|"):
            line = re.sub(r"`[^`]*`", lambda code: code[0].replace("\\|", "|"), line)
        if marks := re.match(r"`{3,}", text):
            fence = marks[0] if not fence else "" if text == fence else fence
        lines.append(line)
    return "\n".join(lines) + "\n"
