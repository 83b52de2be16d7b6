"""Checks that report what the doctor could not inspect, because its requests failed or were refused."""

from __future__ import annotations

from collections.abc import Iterator

from streamlog.model.access.entries import USER_PREFIX
from streamlog.tools.doctor.facts import (
    CLUSTER_SUBJECT,
    DEAD_LETTERS_SUBJECT,
    EXCHANGES_SUBJECT,
    ClusterFacts,
    FailedSurveyRequest,
    RequestFailureCause,
)
from streamlog.tools.doctor.finding import Symptom, command, join_first_names


def cluster_unreachable(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Report that no node answered the request to describe the cluster."""
    for failed_request in cluster_facts.gaps:
        if (failed_request.subject, failed_request.cause) == (
            CLUSTER_SUBJECT,
            RequestFailureCause.FAILURE,
        ):
            yield Symptom(
                f"no node answers ({failed_request.detail})",
                "Check the addresses and TLS settings, and that the nodes are running. A node that has"
                " just started answers only once a majority of the controllers is running. The nodes"
                " of a new cluster also need the setting new.cluster. A node's log says what it is"
                " waiting for.",
            )


def login_refused(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Report that the credentials are missing, wrong, expired or revoked."""
    if login_failures := [
        failed_request
        for failed_request in cluster_facts.gaps
        if failed_request.cause is RequestFailureCause.LOGIN
    ]:
        yield Symptom(
            f"the cluster requires a valid login ({login_failures[0].detail})",
            "Pass --user and --password-file, or --token-file, or use a profile that sets them.",
        )


def not_permitted(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Report the parts of the cluster that were not checked because the user may not see them."""
    denied_requests = [
        failed_request
        for failed_request in cluster_facts.gaps
        if failed_request.cause is RequestFailureCause.RIGHTS
    ]
    if denied_describes := [
        gap for gap in denied_requests if not gap.subject.startswith(DEAD_LETTERS_SUBJECT)
    ]:
        user = cluster_facts.principal.removeprefix(USER_PREFIX)
        exchange_option = (
            {"exchange": "*"}
            if any(gap.subject == EXCHANGES_SUBJECT for gap in denied_requests)
            else {}
        )
        yield Symptom(
            _not_permitted_text(denied_describes),
            "An administrator can let this user describe the cluster, all topics and all groups."
            " An ACL that denies this must be removed, because it overrides one that allows it.",
            command(
                "acl allow --cluster",
                user,
                operation="describe",
                topic="*",
                group="*",
                **exchange_option,
            )
            if user
            else "",
        )
    if denied_reads := [
        gap for gap in denied_requests if gap.subject.startswith(DEAD_LETTERS_SUBJECT)
    ]:
        yield Symptom(
            _not_permitted_text(denied_reads),
            "Dead letters are counted by reading them. An administrator can let this user read the"
            " dead-letter topic.",
        )


def _not_permitted_text(denied_requests: list[FailedSurveyRequest]) -> str:
    subjects = join_first_names(failed_request.subject for failed_request in denied_requests)
    return f"not checked for lack of permissions: {subjects} ({denied_requests[0].detail})"


def not_checked(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Report the parts of the cluster that the doctor could not check because a request failed.

    Requests to nodes that do not answer at all are left out, because `node_silent` reports those nodes.
    """
    unresponsive_addresses = {
        node.address
        for node in cluster_facts.nodes
        if cluster_facts.health.get(node.node_id) is None
    }
    if failed_requests := [
        failed_request
        for failed_request in cluster_facts.gaps
        if failed_request.cause is RequestFailureCause.FAILURE
        and failed_request.subject != CLUSTER_SUBJECT
        and failed_request.subject.split()[-1] not in unresponsive_addresses
    ]:
        subjects = join_first_names(dict.fromkeys(gap.subject for gap in failed_requests))
        yield Symptom(
            f"not checked: {subjects} ({failed_requests[0].detail})",
            "Fix any other problems in this report, and run the doctor again.",
        )
