"""Combines the nodes' progress in erasing some keys' records into one `ErasureReport`.

Invariant: the report is complete only if every node of the cluster has answered. A node without a
replica counts too, because it may have been down while a replica was moved off it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from streamlog.client.operate.erasure_receipt import ErasureReceipt
from streamlog.model.text import join_first_few
from streamlog.v1 import log_service_pb2 as pb

ErasureResponses = dict[int, pb.DescribeErasureResponse | str]
"""Each node's response about an erasure by node id, or a text that says why it gave none."""

COPIES_NOT_ERASED: Final = (
    "Records of these keys that were produced after the erasure was ordered.",
    "Records that have another key or none, even if their values or headers name the same subject.",
    "Copies in other topics, such as dead-letter topics and the output of stream processors.",
    (
        "Scheduled messages. The cluster keeps its own copy of each, in the internal topic"
        " __schedules, until some time after it was sent or cancelled."
    ),
    "A 32-bit checksum of a key (CRC-32), which a queue may store in the internal topic __queues.",
    "Backups, file system snapshots, exports and other clusters.",
    "Whatever consumers have already received, including their tables and databases.",
    "Disk blocks that the file system has freed but not overwritten, swap, and process memory.",
    "Deleted objects that an object store keeps, for example because its bucket has versioning.",
    "The disks of nodes that were removed from the cluster.",
    (
        "A one-way fingerprint of each key (salted SHA-256), which stays in the nodes' files. It"
        " lets someone who can read those files confirm a guessed key."
    ),
)

_ERASURE_STATE_NAMES: Final = {
    int(pb.ERASURE_STATE_ERASED): "erased",
    int(pb.ERASURE_STATE_BEHIND): "behind",
    int(pb.ERASURE_STATE_REWRITING): "rewriting",
    int(pb.ERASURE_STATE_COPYING): "copying",
    int(pb.ERASURE_STATE_DAMAGED): "damaged",
    int(pb.ERASURE_STATE_RECOVERED): "recovered",
}
_STATES_WITHOUT_ERASURE_ORDER: Final = (pb.ERASURE_STATE_BEHIND, pb.ERASURE_STATE_DAMAGED)


@dataclass(frozen=True, slots=True)
class ReplicaErasure:
    """The state of an erasure in the files of one replica.

    Attributes:
        partition: The number of the partition.
        node_id: The id of the replica's node.
        state: "erased" if its files hold none of the records. "behind", "rewriting", "copying",
            "missing" and "damaged" pass by themselves. "away" means that the node did not answer.
            "recovered" means that a forced recovery may have lost the order, so the keys must be
            erased again. "waiting" means that a transaction is still open that began before the
            erasure was ordered. "remote" means that its files are done, but that the object store
            may still have the records.
        before_offset: The offset below which the keys are erased in this partition, or None if no
            replica of it has answered.
    """

    partition: int
    node_id: int
    state: str
    before_offset: int | None


@dataclass(frozen=True, slots=True)
class NodeErasure:
    """The state of an erasure on one node, apart from the files of its present replicas.

    Attributes:
        node_id: The id of the node.
        address: Its address, or "" if it is not known.
        state: "clean" if its journal is purged and it keeps no former replica. "purging" and
            "deleting" pass by themselves. "away" and "blocked" need an operator.
        detail: Why the node is not clean, or "".
    """

    node_id: int
    address: str
    state: str
    detail: str


@dataclass(frozen=True, slots=True)
class ErasureReport:
    """The result of `Admin.check_erasure`. It contains nothing of the keys.

    Attributes:
        complete: Whether every replica is "erased" and every node is "clean".
        cluster_id: The id of the cluster.
        topic: The name of the topic.
        topic_id: Its id.
        key_count: The number of distinct keys.
        records_found: How many records the keys had just before the erasure, or None if they were
            not counted. Only `streamlog topic erase` counts them.
        unmatched_key_count: How many of the keys had no record then, or None likewise.
        reference: The text that was given with the erasure, or "".
        ordered_by: The principal that ordered the erasure, according to the receipt.
        ordered_at_ms: When the last partition had committed the order, in Unix milliseconds by the
            clock of the client that ordered it.
        checked_at_ms: When the nodes had answered, by the clock of this client.
        receipt: The receipt, for checking again.
        replicas: The replicas, sorted by partition and node. They include those being moved.
        nodes: All nodes of the cluster, sorted by id.
        not_covered: Sentences that name the copies which an erasure does not remove.
    """

    complete: bool
    cluster_id: str
    topic: str
    topic_id: int
    key_count: int
    records_found: int | None
    unmatched_key_count: int | None
    reference: str
    ordered_by: str
    ordered_at_ms: int
    checked_at_ms: int
    receipt: str
    replicas: tuple[ReplicaErasure, ...]
    nodes: tuple[NodeErasure, ...]
    not_covered: tuple[str, ...] = COPIES_NOT_ERASED


def build_erasure_report(
    cluster: pb.GetMetadataResponse, receipt: ErasureReceipt, answers: ErasureResponses, now_ms: int
) -> ErasureReport:
    """Combine the nodes' answers about an erasure of keys into an `ErasureReport`.

    `cluster` is a metadata response whose only topic is the one from which the keys were erased.
    """
    topic = cluster.topics[0]
    addresses = {node.node_id: node.address for node in cluster.nodes}
    for response in list(answers.values()):
        for node_id in () if isinstance(response, str) else response.known_node_ids:
            answers.setdefault(node_id, "it was not asked, because not all nodes know it yet")
    replicas = tuple(_replica_erasure_states(topic.partitions[: len(receipt.positions)], answers))
    nodes = tuple(
        NodeErasure(node_id, addresses.get(node_id, ""), *_node_erasure_state(answers[node_id]))
        for node_id in sorted(answers)
    )
    return ErasureReport(
        complete=all(replica.state == "erased" for replica in replicas)
        and all(node.state == "clean" for node in nodes),
        cluster_id=cluster.cluster_id,
        topic=topic.name,
        topic_id=topic.topic_id,
        key_count=receipt.key_count,
        records_found=receipt.records_found,
        unmatched_key_count=receipt.unmatched_key_count,
        reference=receipt.reference,
        ordered_by=receipt.ordered_by,
        ordered_at_ms=receipt.ordered_at_ms,
        checked_at_ms=now_ms,
        receipt=receipt.encode(),
        replicas=replicas,
        nodes=nodes,
    )


def _replica_erasure_states(
    partitions: Sequence[pb.PartitionMetadata], responses_by_node_id: ErasureResponses
) -> Iterator[ReplicaErasure]:
    """Yield the state of a key erasure on each replica of these partitions.

    This covers the replicas that the metadata assigns, and any other replica that a node reports.
    """
    states_by_replica: dict[tuple[int, int], str] = {}
    for partition in partitions:
        for node_id in (*partition.replica_node_ids, *partition.leaving_node_ids):
            if isinstance(responses_by_node_id.get(node_id, ""), str):
                states_by_replica[partition.partition, node_id] = "away"
            elif node_id in partition.replica_node_ids:
                states_by_replica[partition.partition, node_id] = "missing"
    before_offsets_by_partition: dict[int, int] = {}
    for node_id, response in responses_by_node_id.items():
        for replica in () if isinstance(response, str) else response.replicas:
            state = (
                "remote"
                if replica.waits_for_store
                else _ERASURE_STATE_NAMES.get(replica.state, "unknown")
            )
            states_by_replica[replica.partition, node_id] = (
                "waiting" if replica.waits_for_transaction else state
            )
            before_offsets_by_partition[replica.partition] = replica.before_offset
    for (partition_number, node_id), state in sorted(states_by_replica.items()):
        yield ReplicaErasure(
            partition_number, node_id, state, before_offsets_by_partition.get(partition_number)
        )


def _node_erasure_state(response_or_failure: pb.DescribeErasureResponse | str) -> tuple[str, str]:
    if isinstance(response_or_failure, str):
        return "away", response_or_failure
    if response_or_failure.unknown_directories:
        return "blocked", (
            f"it has logs of unknown topics in {join_first_few(response_or_failure.unknown_directories)}; inspect and"
            " delete those directories"
        )
    if response_or_failure.disk_full and any(
        replica.state != pb.ERASURE_STATE_ERASED for replica in response_or_failure.replicas
    ):
        return "blocked", "its disk is full, and rewriting a replica needs space"
    if response_or_failure.deleting_replicas:
        return "deleting", "it is deleting the files of a former replica"
    if not response_or_failure.journal_purged:
        waiting_for = response_or_failure.journal_waiting_for or "its turn"
        return "purging", f"the purge of its journal is waiting for {waiting_for}"
    if any(
        replica.state in _STATES_WITHOUT_ERASURE_ORDER for replica in response_or_failure.replicas
    ):
        return "purging", "the purge of its journal is waiting for its replicas to get the order"
    return "clean", ""
