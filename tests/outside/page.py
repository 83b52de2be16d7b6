"""Keeps each suite's score, and writes the manual's page from the scores of all suites.

`python -m tests.outside.page` writes the page without running a suite.
"""

from __future__ import annotations

import json
from pathlib import Path

from tests.outside import expectations
from tests.outside.expectations import KINDS, Comparison
from tests.outside.suite import folder_of, load, names

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "outside-suites.md"
INTRODUCTION = """\
# Results of other projects' test suites
<!-- `make compatibility` writes this page. Do not edit it. -->
Client libraries and frameworks have their own tests, which were written for the original brokers. This page shows how many of them pass against a real streamlog cluster.
The tests are unchanged, and only their set-up is replaced. A test that needs a feature which streamlog lacks counts as failed. A test that the suite itself skips does not count.

`make compatibility` runs all suites, and `make compatibility SUITE=NAME` runs one. [The runner's page](../../tests/outside/README.md) has the details.
The clouds' own services were never run, so for their suites "the original" means the behaviour that the cloud documents.
"""


def recorded_score(name: str) -> dict[str, int]:
    """Return the figures of the suite's last complete run. They are empty before the first one."""
    path = folder_of(name) / "score.json"
    return json.loads(path.read_text()) if path.exists() else {}


def record_score(name: str, result: Comparison) -> None:
    """Keep the figures of a complete run, and update the page."""
    score = {"passed": result.passed, "total": result.total, **result.failed_by_kind}
    (folder_of(name) / "score.json").write_text(json.dumps(score) + "\n")
    PAGE.write_text(render())


def render() -> str:
    """Return the text of the page."""
    scored = sorted(filter(recorded_score, names()), key=lambda name: load(name).protocol.lower())
    heads = ["protocol", "suite", "passed", "total", *KINDS.values()]
    lines = [INTRODUCTION, _row(heads), "|---|---|" + "--:|" * (len(heads) - 2)]
    for name in scored:
        score = recorded_score(name)
        figures = [f"{score[column]:,}" for column in ("passed", "total", *KINDS)]
        lines.append(_row([load(name).protocol, f"[{name}](#{name})", *figures]))
    for name in scored:
        suite = load(name)
        lines += ["", f"## {name}", f"This is {suite.title} {suite.version}. {suite.covers}"]
        if suite.original is not None:
            lines[-1] += f" The original broker is {suite.original.name}."
        if expected := expectations.read(folder_of(name)):
            lines += ["", "| kind of failure | reason |", "|---|---|"]
        for each in expected:
            kind = f"[{KINDS[each.kind]}](../{each.page})" if each.page else KINDS[each.kind]
            lines.append(_row([kind, each.reason]))
    return "\n".join(lines) + "\n"


def _row(cells: list[str]) -> str:
    return "| " + " | ".join(cell.replace("|", r"\|") for cell in cells) + " |"


if __name__ == "__main__":
    PAGE.write_text(render())
