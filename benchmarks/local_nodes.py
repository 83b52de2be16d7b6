"""This module gives a benchmark real nodes in a temporary directory."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from streamlog.tools.local_cluster import LocalCluster


@asynccontextmanager
async def local_nodes(count: int, **options: Any) -> AsyncIterator[LocalCluster]:
    """Start a new cluster. At the end, kill its nodes and delete their files."""
    with TemporaryDirectory() as directory:
        cluster = LocalCluster(Path(directory), count, **options)
        try:
            await cluster.start()
            yield cluster
        finally:
            cluster.kill_all()
