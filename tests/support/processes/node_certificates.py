"""Certificates of nodes 1 to 3 on loopback, for tests that do not change them."""

from __future__ import annotations

import atexit
import shutil
import tempfile
from functools import cache
from pathlib import Path

from streamlog.model.settings.node import NodeConfig
from streamlog.tools.certs.directory import init


@cache
def _root() -> Path:
    root = Path(tempfile.mkdtemp(prefix="streamlog-certs-"))
    atexit.register(shutil.rmtree, root)
    init(root, {node_id: ["127.0.0.1"] for node_id in (1, 2, 3)})
    return root


def shared_config(node_id: int) -> NodeConfig:
    """Of a closed node."""
    return NodeConfig(node_id=node_id, certs_dir=str(_root() / f"node-{node_id}"))
