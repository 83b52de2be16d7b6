"""The start-up text of `streamlog dev` says whether the data will be deleted."""

from unittest import mock

import pytest

from streamlog.cli.node import dev


@pytest.mark.parametrize("is_temporary", [True, False])
def test_only_a_temporary_directory_is_announced_as_deleted(tmp_path, is_temporary):
    cluster = mock.MagicMock(directory=tmp_path, addresses={1: "node-1"}, secure=False)
    with mock.patch.object(dev, "listener_startup_lines", return_value=[]):
        first_line = dev.startup_text(cluster, None, is_temporary=is_temporary).splitlines()[0]
    note = "  (deleted on exit; use --data-dir to keep data)" if is_temporary else ""
    assert first_line == f"1 node serving; data in {tmp_path}{note}"
