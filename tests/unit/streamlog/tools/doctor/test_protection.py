"""The next step to TLS and logins; tests/integration/test_securing_a_cluster.py has each step."""

from dataclasses import replace

from streamlog.model.node_security import NodeSecurity
from streamlog.tools.doctor.protection import ClusterSecurityState

OPEN = NodeSecurity("off", "off", {"clients": "grpc"})
CLOSED = NodeSecurity("required", "required", {"clients": "grpc-tls"}, 1_900_000_000_000)


def test_an_old_cluster_first_needs_a_newer_version() -> None:
    """It could not store users."""
    old = ClusterSecurityState(2, {1: OPEN})
    assert (old.is_unsecured, old.next_step) == (True, "streamlog cluster raise-version")


def test_a_kafka_listener_gives_native_clients_no_tls() -> None:
    """Their step is not skipped."""
    node = replace(CLOSED, listeners={"clients": "grpc", "kafka": "kafka-tls"})
    assert "a grpc-tls listener" in str(ClusterSecurityState(4, {1: node}).next_step)


def test_one_node_keeps_a_cluster_open() -> None:
    """By either port; the step is for that node."""
    for lax in (replace(CLOSED, peer_tls="optional"), replace(CLOSED, authentication="optional")):
        cluster = ClusterSecurityState(3, {1: CLOSED, 2: lax})
        assert cluster.is_unsecured
        assert "restart node 2 with" in str(cluster.next_step)


def test_nothing_is_assumed_of_a_node_that_does_not_tell() -> None:
    """The next step could cut it off."""
    halfway = ClusterSecurityState(3, {1: replace(OPEN, peer_tls="optional"), 2: None})
    assert halfway.next_step == "start node 2 on the current release"
    assert ClusterSecurityState(3, {1: CLOSED, 2: None}).is_unsecured is None
