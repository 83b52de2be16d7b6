"""Gives each test its own cluster of three nodes. See README.md."""

import pytest

from tests.support.brokers import running_streamlog
from tests.support.processes.isolated import require_isolation


@pytest.fixture
def cluster(tmp_path):
    require_isolation()
    with running_streamlog(tmp_path) as started:
        yield started
    for node in started.addresses:
        assert "Traceback" not in started.log_of(node).read_text(), started.log_of(node)
