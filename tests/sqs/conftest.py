"""One node and a gateway that checks signatures, for real clients. `make test-sqs` runs this folder."""

import asyncio

import pytest

from streamlog.tools import local_cluster
from streamlog.tools.dev_cluster.api_key import ensure_admin_api_key
from streamlog.tools.local_cluster import LocalCluster
from tests.support.processes.sqs_gateway import aws_variables, gateway

local_cluster.START_TIMEOUT_S = 300


@pytest.fixture(scope="session")
def variables(tmp_path_factory):
    """The environment of a client, with a key that was made for this node."""
    node = LocalCluster(tmp_path_factory.mktemp("node"), 1, secure=True)
    try:
        asyncio.run(node.start())
        asyncio.run(ensure_admin_api_key(node))
        key = node.token_file.read_text().strip()
        options = "--ca-file", node.ca_file, "--keys-file", node.token_file
        with gateway(node.bootstrap, *options) as running:
            yield aws_variables(running.url, key[4:20], key)
    finally:
        node.kill_all()
