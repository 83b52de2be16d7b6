"""What a program sees of the client's log events, with and without a logging configuration."""

import subprocess
import sys

import pytest

PROGRAM = """
import logging
from streamlog.client.log import LOG
{configure}
LOG.setLevel(logging.INFO)
LOG.info("table_rebuilt")
LOG.warning("table_record_ignored", extra=dict(topic="a%s\\n", offset=7))
"""


@pytest.mark.parametrize(
    ("configure", "shown"),
    [
        ("", "streamlog: table_record_ignored topic='a%s\\n' offset=7\n"),
        ("logging.basicConfig(format='%(message)s')", "table_rebuilt\ntable_record_ignored\n"),
        ("logging.getLogger('streamlog').addHandler(logging.NullHandler())", ""),
        ("LOG.addHandler(logging.NullHandler())", ""),
        ("logging.lastResort = None", ""),
    ],
)
def test_warnings_show_their_values_unless_the_program_has_configured_logging(configure, shown):
    program = PROGRAM.format(configure=configure)
    ran = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True
    )
    assert ran.stderr == shown
