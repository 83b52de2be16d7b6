"""Modules that released documents and examples import stay importable after code has moved."""

import importlib

import pytest

pytestmark = pytest.mark.quick

RELEASED = {
    "streamlog.doctor": ["diagnose", "Finding", "Severity"],
    "streamlog.cli.node.local_cluster": ["LocalCluster", "forget_client_variables"],
    "streamlog.cli.entry": ["main"],
    "streamlog.client.compiled": [],
    "streamlog.model.batch": ["check_frame", "iterate_frames", "payload_crc32c"],
    "streamlog.storage.segments.segment_file": ["SEGMENT_INFO_BYTES"],
}


@pytest.mark.parametrize("module", RELEASED)
def test_a_released_import_works(module):
    found = importlib.import_module(module)
    assert [name for name in RELEASED[module] if not hasattr(found, name)] == []
