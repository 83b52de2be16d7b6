"""The pytest plugin, which offers the fixtures `streamlog_cluster` and `streamlog_session_cluster`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from streamlog.tools.testing.cluster import ClusterPool, StreamlogCluster


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """Keep pytest from rewriting the assertions in all of streamlog.

    pytest does that to every package that has a plugin. It would then ignore the bytecode that pip
    compiled, and compile the client again in each new environment. There is no public switch, so
    this does nothing if pytest's attributes change.
    """
    hook = getattr(early_config.pluginmanager, "rewrite_hook", None)
    modules_to_rewrite = getattr(hook, "_must_rewrite", None)
    if isinstance(modules_to_rewrite, set):
        modules_to_rewrite.discard("streamlog")


@pytest.fixture(scope="session")
def _streamlog_supply(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterPool]:
    from streamlog.tools.testing.cluster import ClusterPool

    cluster_pool = ClusterPool(tmp_path_factory.mktemp("streamlog"))
    yield cluster_pool
    cluster_pool.close()


@pytest.fixture
def streamlog_cluster(
    _streamlog_supply: ClusterPool, request: pytest.FixtureRequest
) -> Iterator[StreamlogCluster]:
    """Provide a running cluster that has no topics, groups, queues or scheduled messages.

    Its addresses include `bootstrap`, `kafka_bootstrap`, `amqp_url` and `mqtt_url`. They may
    differ from test to test.
    """
    yield from _provide_cluster(_streamlog_supply, request, is_isolated=True)


@pytest.fixture(scope="session")
def streamlog_session_cluster(
    _streamlog_supply: ClusterPool, request: pytest.FixtureRequest
) -> Iterator[StreamlogCluster]:
    """Provide a running cluster that keeps its addresses and its data for the whole session.

    Call its `reset()` to delete the data.
    """
    yield from _provide_cluster(_streamlog_supply, request, is_isolated=False)


def _provide_cluster(
    cluster_pool: ClusterPool, request: pytest.FixtureRequest, *, is_isolated: bool
) -> Iterator[StreamlogCluster]:
    """Yield a test cluster, and set the environment variables so that clients connect to it.

    Variables that configure clients for the developer's own cluster are removed meanwhile.
    """
    from streamlog.model.command_failure import CommandFailed
    from streamlog.tools.testing.cluster import BOOTSTRAP_VARIABLE, CLIENT_VARIABLES

    with pytest.MonkeyPatch.context() as patch:
        for name in CLIENT_VARIABLES:
            patch.delenv(name, raising=False)
        try:
            cluster = cluster_pool.empty_cluster() if is_isolated else cluster_pool.new_cluster()
        except CommandFailed as error:
            message = f"The streamlog cluster did not start: {error.message}"
            raise pytest.fail.Exception(message, pytrace=False) from None
        patch.setenv(BOOTSTRAP_VARIABLE, cluster.bootstrap)
        log_size_before_test = cluster.log_file.stat().st_size
        yield cluster
    if is_isolated:
        with cluster.log_file.open("rb") as log:
            log.seek(log_size_before_test)
            node_log_text = log.read().decode(errors="replace")
        request.node.add_report_section("teardown", "streamlog node log", node_log_text)
