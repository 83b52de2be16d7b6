"""Large answers are built in memory that the node has already."""

import platform
import subprocess
import sys

import pytest

PROGRAM = """
from resource import RUSAGE_SELF, getrusage
from streamlog.adapters.process import run_event_loop

async def main():
    for _ in range(5):
        before = getrusage(RUSAGE_SELF).ru_minflt
        [b"x" * 2**20 for _ in range(8)]
    print(getrusage(RUSAGE_SELF).ru_minflt - before)

run_event_loop(main)
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="needs glibc")
def test_megabytes_that_come_and_go_cause_no_page_faults():
    assert int(subprocess.check_output([sys.executable, "-c", PROGRAM])) < 500
