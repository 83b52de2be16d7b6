"""Decides which cluster a node belongs to and whether it may continue, in pure functions.

A node belongs to the cluster whose id is in its directory's identity file
(`streamlog/storage/identity.py`). A directory gets a cluster id only once. While it is blank, the
controllers in its configuration determine which. `discovery` asks them and waits, and
`registration` registers with the metadata leader.

| when | condition | result | rule |
|---|---|---|---|
| a member starts | `cluster.state` is missing, or belongs to another cluster | StorageFailed | `check_local_state` |
| | for several seconds, other nodes see a live process with its identity | IDENTITY_IN_USE | `duplicate_identity_error` |
| | more listed controllers belong to another cluster than to its own, and they are more than half as many as the controllers in its metadata log | CLUSTER_MISMATCH | `check_controllers_in_own_cluster` |
| a blank node starts | it is the only controller, without `new.cluster` | INVALID_CONFIG | `check_blank_node_config` |
| | the list of controllers has its id at another address | INVALID_CONFIG | `check_blank_node_config` |
| | controllers answer with different bootstrap records | CLUSTER_MISMATCH | `agreed_bootstrap_record` |
| | a controller's bootstrap record names this node and this directory | it adopts the record | `find_own_bootstrap_replica` |
| | the record names this node with another directory, so this disk is not the one that voted | NODE_ID_TAKEN | `find_own_bootstrap_replica` |
| | the record does not name this node | it registers, and follows as a learner | `find_own_bootstrap_replica` |
| | all controllers are blank and have the same list, and it is the first of them and has `new.cluster` | it bootstraps the cluster | `may_bootstrap` |
| | the same, but two controllers have the same host name | INVALID_CONFIG | `check_controller_hosts` |
| | the same, but it is the only controller and another cluster claims it as a member | NODE_ID_TAKEN | `membership_claim_error` |
| | anything else | it waits | |
| a node registers | the metadata leader belongs to another cluster than the node, or than the controllers that answered it | CLUSTER_MISMATCH | `check_caller_cluster` |
| | the leader sees another process with its identity | IDENTITY_IN_USE | `check_no_other_process` |
| | its id was removed, or belongs to another directory | NODE_ID_TAKEN | `metadata/nodes.py` |
| a member runs | a later start of its directory, or of a copy, has registered | IDENTITY_IN_USE | `superseded_process_error` |
| | it is the only node of its cluster, and a listed controller belongs to another | CLUSTER_MISMATCH | `check_may_keep_running` |
| | it holds no partition, and a node of its cluster answers that it was removed | NODE_ID_TAKEN | `check_may_keep_running` |
| | another cluster claims it as a member, and it knows no other node | CLUSTER_MISMATCH | `membership_claim_error` |
| | another cluster claims it, and it knows other nodes | only logged, because a stale address elsewhere must not stop a working cluster | |

A membership claim (`replication.group.MembershipClaim`) arises when a node of another cluster calls
this node as one of its own members, at the address that this node registered there. This is how a
node that bootstrapped a cluster alone and then lost its disk learns that the cluster still exists.
A cluster goes unnoticed if none of its members reaches the node. A claim can be stale until its
sender has learned of a removal.

The configured list of controllers is authoritative only while the directory is blank. Later it may
be stale, and an initial member that lost its disk may have formed a cluster of its own. That must
not keep the other members from starting, so the answers are also compared with the controllers in
the node's own log.

Functions named `check_…` raise the error. The other rules that refuse a node return it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from replication.errors import StorageFailed
from replication.group import MembershipClaim
from replication.types import DirectoryId, Membership, NodeId, Replica, ReplicaId
from streamlog.cluster.local_state import PATH as LOCAL_STATE_PATH
from streamlog.cluster.local_state import RECOVERY_ADVICE as STATE_ADVICE
from streamlog.cluster.metadata.state import BootstrapRecord, Node
from streamlog.model.cluster_version import NEWEST_VERSION
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.node import NODE_SETTINGS, NodeConfig


class DirectoryIdentity(Protocol):
    """The identity of this node's data directory (streamlog.storage.identity.NodeIdentity)."""

    @property
    def node_id(self) -> NodeId: ...

    @property
    def directory_id(self) -> DirectoryId: ...

    @property
    def cluster_id(self) -> int:
        """The cluster id, or 0 if the directory belongs to no cluster yet."""
        ...


@dataclass(frozen=True, slots=True)
class DescribeNodeAnswer:
    """A node's response to DescribeNode."""

    address: str
    """The address that was called."""
    node_id: NodeId
    directory_id: DirectoryId
    boot_id: int
    bootstrap_record: BootstrapRecord | None
    """The responding node's bootstrap record, or None if its directory is blank."""
    controllers: str = ""
    """The responding node's configured controllers, formatted by `format_controllers`."""
    heard_boot_id: int = 0
    """The boot id of the live process that the responder sees under the caller's node id, or 0."""
    heard_lsn: int = 0
    """The highest journal sequence number (LSN) that the responder has seen the caller report as durable."""
    asker_removed: bool = False
    """Whether the asking node was removed from the responding node's cluster."""
    host: str = ""
    """The responding node's host name, if it has one."""

    @property
    def cluster_id(self) -> int:
        """The responding node's cluster id, or 0 if that node has not joined a cluster yet."""
        return 0 if self.bootstrap_record is None else self.bootstrap_record.cluster_id


def format_controllers(config: NodeConfig) -> str:
    """Return the `controllers` setting as text, which nodes exchange to detect differing lists."""
    return NODE_SETTINGS["controllers"].format(config.controllers)


# A member starts.


def check_local_state(identity: DirectoryIdentity, saved_record: BootstrapRecord | None) -> None:
    """Raise StorageFailed if the node has joined a cluster, but `cluster.state` is missing or foreign.

    A foreign file belongs to another cluster. The file says which replicas were created on this node.
    Without it, lost replicas would be recreated empty.
    """
    cluster_id = identity.cluster_id
    if cluster_id == 0 or (saved_record is not None and saved_record.cluster_id == cluster_id):
        return
    problem = (
        "is missing" if saved_record is None else f"is of cluster {saved_record.cluster_id:032x}"
    )
    raise StorageFailed(
        "reading the node's state",
        f"{LOCAL_STATE_PATH} {problem}, but the data directory belongs to cluster"
        f" {cluster_id:032x}. {STATE_ADVICE}",
    )


def may_describe_this_node(identity: DirectoryIdentity, answer: DescribeNodeAnswer) -> bool:
    """Return whether a DescribeNode response counts as evidence about this node.

    It does not if the responder is in another cluster, where the same node id means another node.
    """
    return 0 in {identity.cluster_id, answer.cluster_id} or identity.cluster_id == answer.cluster_id


def duplicate_identity_error(
    identity: DirectoryIdentity, boot_id: int, answers: Sequence[DescribeNodeAnswer]
) -> StreamlogError | None:
    """Return an IDENTITY_IN_USE error if the responses show another process running as this node.

    Otherwise return None. Both processes would vote in Raft. `boot_id` identifies this process.
    """

    def has_duplicate(answer: DescribeNodeAnswer) -> bool:
        if (answer.node_id, answer.directory_id) == (identity.node_id, identity.directory_id):
            return answer.boot_id != boot_id
        return answer.heard_boot_id not in {0, boot_id}

    addresses = [answer.address for answer in answers if has_duplicate(answer)]
    if not addresses:
        return None
    return StreamlogError(
        Reason.IDENTITY_IN_USE,
        f"another process runs as node {identity.node_id} on data directory"
        f" {identity.directory_id:032x} or a copy of it, according to {', '.join(addresses)}."
        " Stop that process first. If it runs on a copy, delete the copy and start that node on an"
        " empty directory with a node id that was never used",
        {"node_id": str(identity.node_id)},
    )


def check_controllers_in_own_cluster(
    config: NodeConfig,
    own_record: BootstrapRecord,
    remembered_controllers: Sequence[NodeId],
    answers: Sequence[DescribeNodeAnswer],
) -> None:
    """Raise CLUSTER_MISMATCH if more configured controllers are in another cluster than in this node's.

    They must also be more than half as many as the `remembered_controllers`, which this node's own
    metadata log names.
    """
    bootstrap_records = [
        answer.bootstrap_record for answer in answers if answer.bootstrap_record is not None
    ]
    foreign_records = [record for record in bootstrap_records if record != own_record]
    own_cluster_count = len(bootstrap_records) - len(foreign_records) + config.is_controller
    if len(foreign_records) > own_cluster_count and 2 * len(foreign_records) > len(
        remembered_controllers
    ):
        raise StreamlogError(
            Reason.CLUSTER_MISMATCH,
            f"the data directory of node {config.node_id} belongs to cluster"
            f" {own_record.cluster_id:032x}, the controllers to {foreign_records[0].cluster_id:032x}",
            {"cluster_id": f"{foreign_records[0].cluster_id:032x}"},
        )


# A blank node starts.


def check_blank_node_config(config: NodeConfig) -> None:
    """Raise INVALID_CONFIG if a node with an empty data directory could form a cluster by accident.

    This catches a sole controller without `new.cluster`, and a `controllers` setting that has this node's
    id at another address.
    """
    if len(config.controllers) == 1 and config.is_controller and not config.bootstrap:
        raise StreamlogError(
            Reason.INVALID_CONFIG,
            f"the data directory of node {config.node_id} is blank and it is the only"
            " controller: start it with new.cluster (--new-cluster) to form a new cluster",
            {"key": "new.cluster", "value": "false"},
        )
    listed_address = dict(config.controllers).get(config.node_id, config.advertised)
    if listed_address != config.advertised:
        raise StreamlogError(
            Reason.INVALID_CONFIG,
            f"controllers has node {config.node_id} at {listed_address}, but this node advertises"
            f" {config.advertised}: use a node id that nobody has, or correct the list",
            {"key": "controllers", "value": format_controllers(config)},
        )


def agreed_bootstrap_record(answers: Sequence[DescribeNodeAnswer]) -> BootstrapRecord | None:
    """Return the bootstrap record that the controllers report, or None if none has joined a cluster.

    Raises CLUSTER_MISMATCH if they report different records.
    """
    first_node_and_record: tuple[NodeId, BootstrapRecord] | None = None
    for answer in answers:
        bootstrap_record = answer.bootstrap_record
        if bootstrap_record is None:
            continue
        if first_node_and_record is None:
            first_node_and_record = answer.node_id, bootstrap_record
        elif bootstrap_record != first_node_and_record[1]:
            raise StreamlogError(
                Reason.CLUSTER_MISMATCH,
                f"controller {first_node_and_record[0]} belongs to cluster {first_node_and_record[1].cluster_id:032x},"
                f" controller {answer.node_id} to {bootstrap_record.cluster_id:032x}: name the controllers of"
                " one cluster",
            )
    return None if first_node_and_record is None else first_node_and_record[1]


def find_own_bootstrap_replica(
    bootstrap_record: BootstrapRecord, identity: DirectoryIdentity
) -> Replica | None:
    """Return this node's metadata replica in the bootstrap record, or None if the node joins later.

    Raises NODE_ID_TAKEN if the record has this node's id with another data directory.
    """
    own_replica = next(
        (
            voter
            for voter in bootstrap_record.membership.voters
            if voter.node_id == identity.node_id
        ),
        None,
    )
    if own_replica is not None and own_replica.directory_id != identity.directory_id:
        raise StreamlogError(
            Reason.NODE_ID_TAKEN,
            f"node id {own_replica.node_id} belongs to data directory"
            f" {own_replica.directory_id:032x} in cluster {bootstrap_record.cluster_id:032x}, this is"
            f" {identity.directory_id:032x}: a blank or other disk needs a node id"
            " that was never used",
            {"node_id": str(own_replica.node_id)},
        )
    return own_replica


def answers_with_other_controllers(
    config: NodeConfig, answers: Sequence[DescribeNodeAnswer]
) -> Sequence[DescribeNodeAnswer]:
    """Return the answers of the nodes whose list of controllers differs from this node's."""
    configured_controllers = format_controllers(config)
    return [answer for answer in answers if answer.controllers != configured_controllers]


def may_bootstrap(config: NodeConfig, answers: Sequence[DescribeNodeAnswer]) -> bool:
    """Return whether this node may form a new cluster.

    It must be the first configured controller and have `new.cluster` set. `answers` are the DescribeNode
    responses of the other controllers, none of which may belong to a cluster yet.
    """
    is_bootstrapping_controller = config.bootstrap and config.node_id == config.controllers[0][0]
    have_all_controllers_answered = len(answers) == len(config.controllers) - 1
    return (
        is_bootstrapping_controller
        and have_all_controllers_answered
        and not answers_with_other_controllers(config, answers)
    )


def check_controller_hosts(config: NodeConfig, answers: Sequence[DescribeNodeAnswer]) -> None:
    """Raise INVALID_CONFIG if two controllers of a new cluster would run on one host."""
    first_node_by_host = {config.host_name: config.node_id}
    for answer in answers:
        first_node_id = first_node_by_host.setdefault(answer.host, answer.node_id)
        if answer.host and first_node_id != answer.node_id:
            raise StreamlogError(
                Reason.INVALID_CONFIG,
                f"the controllers must be on different hosts, but nodes {first_node_id} and"
                f" {answer.node_id} both run on {answer.host}: correct controllers or host.name",
                {"key": "controllers", "value": format_controllers(config)},
            )


def new_bootstrap_record(
    cluster_id: int,
    config: NodeConfig,
    identity: DirectoryIdentity,
    answers: Sequence[DescribeNodeAnswer],
) -> BootstrapRecord:
    """Return the bootstrap record of a new cluster whose voters are the listed controllers."""
    directory_ids_by_node = {answer.node_id: answer.directory_id for answer in answers}
    directory_ids_by_node[identity.node_id] = identity.directory_id
    voters = tuple(
        Replica(ReplicaId(replica_id), NodeId(node_id), directory_ids_by_node[NodeId(node_id)])
        for replica_id, (node_id, _) in enumerate(config.controllers, start=1)
    )
    return BootstrapRecord(cluster_id, Membership(voters), NEWEST_VERSION)


# A node registers.


def check_caller_cluster(caller_cluster_id: int, cluster_id: int) -> None:
    """Raise CLUSTER_MISMATCH unless the caller belongs to this cluster, or to none yet."""
    if caller_cluster_id not in {0, cluster_id}:
        raise StreamlogError(
            Reason.CLUSTER_MISMATCH,
            f"the caller belongs to cluster {caller_cluster_id:032x}, this is cluster"
            f" {cluster_id:032x}",
            {"cluster_id": f"{cluster_id:032x}"},
        )


def check_no_other_process(node_id: NodeId, boot_id: int, live_boot_id: int) -> None:
    """Raise IDENTITY_IN_USE if the metadata leader sees another process of a registering node.

    `live_boot_id` identifies the process that the leader sees, and is 0 if there is none.
    """
    if live_boot_id not in {0, boot_id}:
        raise StreamlogError(
            Reason.IDENTITY_IN_USE,
            f"node {node_id} is already running in another process, on the same data"
            " directory or on a copy of it",
            {"node_id": str(node_id)},
        )


# A member runs.


def superseded_process_error(
    identity: DirectoryIdentity, boot_id: int, registered_node: Node | None
) -> StreamlogError | None:
    """Return an IDENTITY_IN_USE error if the metadata has another process registered as this node.

    Otherwise return None. That process runs on the same data directory, or on a copy of it.
    """
    if registered_node is None or registered_node.boot_id == boot_id:
        return None
    return StreamlogError(
        Reason.IDENTITY_IN_USE,
        f"node {identity.node_id} was started once more, at {registered_node.address}, on data"
        f" directory {identity.directory_id:032x} or a copy of it: only one of them may"
        " run, so this one stops",
        {"node_id": str(identity.node_id)},
    )


def check_not_removed(node_id: NodeId, answer: DescribeNodeAnswer) -> None:
    """Raise NODE_ID_TAKEN if a DescribeNode response says that this node was removed from the cluster."""
    if answer.asker_removed:
        raise StreamlogError(
            Reason.NODE_ID_TAKEN,
            f"node {node_id} was removed from cluster {answer.cluster_id:032x}, according to node"
            f" {answer.node_id}. Its data can be deleted, but keep any subdirectories named node-ID,"
            " which belong to other nodes. To rejoin, it needs an empty directory and a node id that"
            " was never used",
            {"node_id": str(node_id), "removed": "true"},
        )


def check_may_keep_running(
    node_id: NodeId, cluster_id: int, answer: DescribeNodeAnswer, *, alone: bool
) -> None:
    """Raise an error if another node's answer shows that this running node must stop.

    The reason is NODE_ID_TAKEN if this node was removed, and CLUSTER_MISMATCH if it formed a separate
    cluster. `alone` means that no other node has registered in this node's cluster, and that `answer`
    comes from a listed controller.
    """
    if answer.cluster_id == cluster_id:
        check_not_removed(node_id, answer)
    elif alone and answer.cluster_id:
        raise StreamlogError(
            Reason.CLUSTER_MISMATCH,
            f"node {node_id} is the only one of cluster"
            f" {cluster_id:032x}, and node {answer.node_id} of its controllers belongs to"
            f" cluster {answer.cluster_id:032x}: they were formed apart, and cannot"
            " become one. Keep the directory of one node, whose records you want: start it"
            " with only itself in controllers. Start the others on empty directories with"
            " that node alone in controllers and without new.cluster; then name all of them"
            " as controllers: streamlog cluster controllers",
            {"cluster_id": f"{answer.cluster_id:032x}"},
        )


def membership_claim_error(
    claim: MembershipClaim, node_id: NodeId, cluster_id: int
) -> StreamlogError:
    """Return the error that says that another cluster treats this node as its own member.

    `cluster_id` is this node's cluster, or 0 if its data directory is empty.
    """
    claim_text = (
        f"node {node_id} is a member of cluster {claim.cluster_id:032x}, according to node"
        f" {claim.node_id} of that cluster"
    )
    advice = (
        f"If its disk was lost: stop it, start a node in its place on an empty directory, with the"
        f" controllers of that cluster, without new.cluster and under an id NEW that was never used,"
        f" then streamlog node replace {node_id} --with NEW. If it should be a cluster of its own:"
        f" give it another address, or remove node {node_id} from cluster {claim.cluster_id:032x}"
        " first"
    )
    if cluster_id == 0:
        return StreamlogError(
            Reason.NODE_ID_TAKEN,
            f"{claim_text}, and this data directory is blank. {advice}",
            {"node_id": str(node_id)},
        )
    return StreamlogError(
        Reason.CLUSTER_MISMATCH,
        f"this data directory of node {node_id} belongs to cluster {cluster_id:032x}, but {claim_text}."
        f" {advice}",
        {"cluster_id": f"{claim.cluster_id:032x}"},
    )
