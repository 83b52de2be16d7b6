"""Metrics of logins, certificates and retention, from a closed node in virtual time."""

import pytest

from streamlog.client import AuthenticationFailed, Security
from streamlog.model.cluster_version import VERSION_WITH_COMPACTION
from streamlog.model.node_security import NodeSecurity
from streamlog.node.operations import OperationsHandler
from tests.support.cluster_versions import release_with
from tests.support.simulated.client_world import ClientWorld


@pytest.fixture
def world(monkeypatch):
    release_with(monkeypatch, VERSION_WITH_COMPACTION)
    made = ClientWorld()
    yield made
    made.dispose()


def scrape(world, prefix):
    life = world.node(1).life
    answering = life.loop.create_task(
        OperationsHandler(life.node, life.clock).handle_request("/metrics")
    )
    lines = world.scheduler.complete(answering, 60).body().decode().splitlines()
    return [line.removeprefix(prefix) for line in lines if line.startswith(prefix)]


def test_failed_logins_are_counted_from_zero(world):
    world.complete(world.client().admin().who_am_i())
    assert scrape(world, "streamlog_logins_failed_total ") == ["0.0"]
    with pytest.raises(AuthenticationFailed):
        world.complete(world.client(Security(user="alice", password="wrong")).admin().who_am_i())
    assert scrape(world, "streamlog_logins_failed_total ") == ["1.0"]


def test_a_node_without_a_certificate_tells_of_none(world):
    problems = world.node(1).life.node.problems
    problems.get_security = lambda: NodeSecurity("off", "off", {})
    assert scrape(world, "streamlog_certificate_") == []
    problems.get_security = lambda: NodeSecurity(
        "required", "required", {}, 5_000, renewal_due=True
    )
    told = ["expiry_timestamp_seconds 5.0", "renewal_due 1.0"]
    assert scrape(world, "streamlog_certificate_") == told


def test_unlimited_retention_is_left_out(world):
    world.complete(world.admin.alter_topic("orders", config={"retention.ms": "1h"}))
    world.complete(world.admin.create_topic("table", config={"cleanup.policy": "compact"}))
    world.run(60)
    told = scrape(world, "streamlog_topic_retention_seconds")
    assert [line for line in told if "__" not in line] == ['{topic="orders"} 3600.0']
