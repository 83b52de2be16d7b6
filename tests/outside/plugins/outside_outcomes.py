"""A pytest plugin that selects the tests of an outside suite, and reports their outcomes.

It runs in the suite's own environment, so it imports nothing of this project.
"""

import json
import os
import re
from pathlib import Path

import pytest

VARIANT, COUNTED, ONLY, NOT_RUN = json.loads(Path(os.environ["OUTSIDE_SELECTION"]).read_text())


def report_outcome(node_id, status, text=""):
    with Path(os.environ["OUTSIDE_OUTCOMES"]).open("a") as file:
        file.write(json.dumps([VARIANT + node_id, status, text]) + "\n")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items):
    counted = [each for each in items if re.search(COUNTED, each.nodeid)]
    items.clear()
    for each in counted:
        if not re.search(ONLY, VARIANT + each.nodeid):
            continue
        if re.search(NOT_RUN, VARIANT + each.nodeid):
            report_outcome(each.nodeid, "not run")
        else:
            items.append(each)


def pytest_runtest_logreport(report):
    if report.failed:
        report_outcome(report.nodeid, "failed", report.longreprtext)
    elif report.skipped:
        report_outcome(report.nodeid, "skipped")
    elif report.when == "call" and report.passed:
        report_outcome(report.nodeid, "passed")
