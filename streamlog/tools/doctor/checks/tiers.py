"""The doctor's checks of tiered storage.

An object store usually fails for many partitions at once, so each finding names a node.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final

from streamlog.model.text import format_count, format_duration, format_size
from streamlog.tools.doctor.facts import ClusterFacts
from streamlog.tools.doctor.finding import Symptom

if TYPE_CHECKING:
    from streamlog.client import ReplicaTier

OBJECT_STORE_FAILURE_WARNING_MS: Final = 10_000
"""How long the object store must have been failing before the doctor reports it.

Brief failures are normal for a replica whose catalog of objects is out of date.
"""
UPLOAD_OVERDUE_MS: Final = 120_000


def _affected_tiers_by_node(
    cluster_facts: ClusterFacts, is_affected: Callable[[ReplicaTier], bool]
) -> Iterator[tuple[int, str, list[ReplicaTier]]]:
    """Yield each node with tiered replicas that satisfy `is_affected`.

    Each item is the node's id, a phrase that names the partitions, and their tiered storage states.
    """
    tiers_by_node: dict[int, dict[str, ReplicaTier]] = {}
    for replica in cluster_facts.replicas:
        if replica.tier and is_affected(replica.tier):
            tiers_by_node.setdefault(replica.node_id, {})[
                f"{replica.topic}/{replica.partition}"
            ] = replica.tier
    for node_id, tiers in sorted(tiers_by_node.items()):
        others_suffix = (
            f" and {format_count(len(tiers) - 1, 'other partition')}" if len(tiers) > 1 else ""
        )
        yield node_id, next(iter(tiers)) + others_suffix, list(tiers.values())


def object_store_failing(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the nodes that cannot write to the object store or read from it."""
    for node_id, partitions_text, tiers in _affected_tiers_by_node(
        cluster_facts, lambda tier: tier.failing_ms >= OBJECT_STORE_FAILURE_WARNING_MS
    ):
        yield Symptom(
            f"the object store has failed on node {node_id} for {format_duration(tiers[0].failing_ms)},"
            f" which affects {partitions_text}: {tiers[0].failure}",
            "Check that the store is running and has room, and that all nodes have the same"
            " remote.storage.location and valid credentials. The node keeps trying by itself. A missing"
            " or damaged object must be put back from a copy of the bucket, or given up by a trim.",
        )


def object_store_slow(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the nodes whose uploads do not keep up, or whose requests take long."""

    def is_slow(tier: ReplicaTier) -> bool:
        return tier.failing_ms < OBJECT_STORE_FAILURE_WARNING_MS and (
            tier.due_ms >= UPLOAD_OVERDUE_MS or tier.slow_request_ms > 0
        )

    for node_id, partitions_text, tiers in _affected_tiers_by_node(cluster_facts, is_slow):
        slowness_descriptions = []
        if slow_request_ms := tiers[0].slow_request_ms:
            slowness_descriptions.append(f"a request has taken {format_duration(slow_request_ms)}")
        if due_bytes := sum(tier.due_bytes for tier in tiers):
            delay_text = format_duration(max(tier.due_ms for tier in tiers))
            slowness_descriptions.append(
                f"uploads have been behind for {delay_text}, now by {format_size(due_bytes)}"
            )
        yield Symptom(
            f"the object store is slow on node {node_id}, which affects {partitions_text}: {', and '.join(slowness_descriptions)}",
            "Check the load of the store and the network to it. Uploads are also behind for a while"
            " after a large topic was made tiered.",
        )
