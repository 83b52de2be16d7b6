"""Checks of certificates, TLS and logins."""

from __future__ import annotations

from collections.abc import Iterator

from streamlog.model.text import format_duration
from streamlog.tools.doctor.facts import ClusterFacts
from streamlog.tools.doctor.finding import Symptom, command
from streamlog.tools.doctor.protection import ClusterSecurityState


def certificate_expired(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the nodes that still answer, but have an expired certificate."""
    for remaining_ms, node_id in _certificates_due_for_renewal(cluster_facts):
        if remaining_ms <= 0:
            yield _renewal_symptom(
                f"a certificate of node {node_id} expired {format_duration(-remaining_ms)} ago"
            )


def certificate_expiring(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the nodes that report a certificate that is due for renewal."""
    for remaining_ms, node_id in _certificates_due_for_renewal(cluster_facts):
        if remaining_ms > 0:
            yield _renewal_symptom(
                f"a certificate of node {node_id} expires in {format_duration(remaining_ms)}"
            )


def certificate_refused(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the nodes that keep an old certificate, because they cannot use the changed files."""
    for health_report in cluster_facts.health_reports:
        if health_report.security and (reason := health_report.security.refused_certificate):
            yield Symptom(
                f"node {health_report.node_id} refuses its changed certificate files: {reason}",
                "Correct the files, or put the previous ones back. The node reads them again by itself.",
            )


def _certificates_due_for_renewal(cluster_facts: ClusterFacts) -> list[tuple[int, int]]:
    """Return the milliseconds left and the node id of each certificate that is due for renewal."""
    return sorted(
        (
            health_report.security.certificate_expires_at_ms - cluster_facts.now_ms,
            health_report.node_id,
        )
        for health_report in cluster_facts.health_reports
        if health_report.security and health_report.security.renewal_due
    )


def _renewal_symptom(problem: str) -> Symptom:
    return Symptom(
        problem,
        "Renew the certificate with your own CA, or with the command, in which certs stands for the"
        " directory that holds the cluster's CA. Then copy the files to the node's certs.dir."
        " You need not restart the node.",
        command("certs renew", "certs"),
    )


def cluster_open(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Report that the cluster is unsecured or admits clients without TLS, with the next step to take."""
    security_state = ClusterSecurityState.of(cluster_facts)
    remedy = f"To secure the cluster, take this step next: {security_state.next_step}."
    if security_state.is_unsecured:
        yield Symptom(
            "the cluster is unsecured: anyone who can reach it can read and change everything",
            remedy,
        )
    elif security_state.next_step:
        yield Symptom("clients may connect without TLS", remedy)
