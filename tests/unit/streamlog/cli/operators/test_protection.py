"""What `cluster status` says of TLS and logins; tests/integration/test_securing_a_cluster.py has each step."""

from dataclasses import replace

from streamlog.cli.operators.protection import Protection
from streamlog.model.node_security import NodeSecurity

OPEN = NodeSecurity("off", "off", {"clients": "grpc"})
CLOSED = NodeSecurity("required", "required", {"clients": "grpc-tls"}, 1_900_000_000_000)


def test_an_open_cluster_is_warned_of() -> None:
    """Beside what was printed before."""
    old = Protection(2, {1: OPEN})
    assert old.lines() == []
    assert "the cluster is open" in old.warnings()[0]
    assert old.warnings()[1] == "next step to close it: streamlog cluster raise-version"


def test_a_kafka_listener_gives_native_clients_no_tls() -> None:
    """Their step is not skipped."""
    node = replace(CLOSED, listeners={"clients": "grpc", "kafka": "kafka-tls"})
    assert "a grpc-tls listener" in str(Protection(4, {1: node}).next_step)


def test_one_node_keeps_a_cluster_open() -> None:
    """By either port; the step is for that node."""
    for lax in (replace(CLOSED, peer_tls="optional"), replace(CLOSED, authentication="optional")):
        cluster = Protection(3, {1: CLOSED, 2: lax})
        assert cluster.is_open
        assert "restart node 2 with" in str(cluster.next_step)


def test_nothing_is_assumed_of_a_node_that_does_not_tell() -> None:
    """The next step could cut it off."""
    halfway = Protection(3, {1: replace(OPEN, peer_tls="optional"), 2: None})
    assert halfway.next_step == "have node 2 run and answer, with this release"
    assert Protection(3, {1: CLOSED, 2: None}).is_open is None


def test_a_closed_cluster_is_warned_of_certificates_only() -> None:
    """When one is due."""
    cluster = Protection(3, {1: CLOSED, 2: replace(CLOSED, renewal_due=True)})
    (warning,) = cluster.warnings()
    assert "a certificate of node 2 is valid until 2030-03" in warning
    assert cluster.lines()[0].splitlines()[1].split()[:4] == [
        "1",
        "required",
        "clients=grpc-tls",
        "required",
    ]
