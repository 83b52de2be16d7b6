"""Settings of a node: who it is, where it listens, and the bounds of everything in it.

Sources in falling order of precedence are the command line, the environment and a file; whoever
reads them hands text by key to `NodeConfig.from_text`, or builds a NodeConfig of values.

Invariant: a NodeConfig that exists is valid, cross-checks included.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from streamlog.model.settings.address import (
    CLIENTS,
    GRPC,
    GRPC_TLS,
    AddressSetting,
    ControllersSetting,
    ListenerConfig,
    ListenersSetting,
    host_of,
    is_unspecified,
    port_of,
)
from streamlog.model.settings.quantity import GIB, KIB, MIB
from streamlog.model.settings.security import check_security, implied
from streamlog.model.settings.setting import (
    BooleanSetting,
    ChoiceSetting,
    IntegerSetting,
    PathSetting,
    TextSetting,
    field_of,
    parse_settings,
    refusal,
    setting,
    settings_of,
)

NODE_ID_MAX = 2**31 - 1
ELECTION_HEARTBEATS_MIN = 3
"""An election timeout spans at least this many heartbeats: one may be lost, one late."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeConfig:
    """The settings in force for a node."""

    # Identity and place.
    node_id: int = setting(
        IntegerSetting(1, 1, NODE_ID_MAX), "Identity of the node; unique in the cluster."
    )
    bind: str = setting(AddressSetting("127.0.0.1:9092"), "Where the node listens for clients.")
    advertised: str = setting(
        AddressSetting("", optional=True),
        "Where clients and other nodes reach the node; empty: the bound address.",
    )
    listeners: tuple[ListenerConfig, ...] = setting(
        ListenersSetting(()),
        "More addresses for clients, each with a name. Who connects to one is told the address that"
        " each node advertises by that name, and of a node without it the one in advertised; this"
        " needs cluster version 2.",
    )
    peer_port: int = setting(
        IntegerSetting(0, 0, 65_535),
        "TCP port, on the host of bind, for the other nodes, which must be able to connect to it;"
        " 0: one that the system chooses at each start.",
    )
    rack: str = setting(
        TextSetting(""), "Failure domain; replicas of a partition go to different racks."
    )
    controllers: tuple[tuple[int, str], ...] = setting(
        ControllersSetting(()),
        "The nodes that keep the metadata, the same list on every node; empty: this node alone.",
    )
    """(node id, address), by node id."""
    bootstrap: bool = setting(
        BooleanSetting(False),
        "Form a new cluster of the controllers when all of them are blank. For the first start"
        " only: it does nothing on a node that belongs to a cluster, but one that lists itself"
        " alone forms another cluster when its disk is lost and no member of the first one reaches"
        " it. Before, it was bootstrap, which still works; --bootstrap of other commands names"
        " nodes to talk to.",
    )
    """The setting new.cluster."""
    insecure: bool = setting(
        BooleanSetting(False),
        "Allow addresses that other machines reach although the node is open: it lacks TLS on them,"
        " peer.tls = required or authentication = required.",
    )
    operations_bind: str = setting(
        AddressSetting("", optional=True),
        "Where the node answers /metrics, /healthz and /readyz over HTTP, without a login; empty:"
        " nowhere.",
    )
    operations_tls: bool = setting(
        BooleanSetting(False),
        "operations.bind speaks HTTPS, with the certificate of tls.cert.file.",
    )
    operations_insecure: bool = setting(
        BooleanSetting(False),
        "Allow an operations.bind that other machines reach without TLS, and nothing else.",
    )
    # TLS.
    certs_dir: str = setting(
        PathSetting(""),
        "The node's directory from `streamlog certs init`: it stands for each file of TLS that is"
        " not set. Those files are read again every 10 s and on SIGHUP.",
    )
    peer_tls: str = setting(
        ChoiceSetting("auto", ("auto", "off", "optional", "required")),
        "Mutual TLS between nodes. required: never clear text. optional, while a cluster is being"
        " closed: both are accepted, and TLS is used with every node that offers it. auto: required"
        " with a peer.cert.file, else off.",
    )
    peer_cert_file: str = setting(
        PathSetting(""),
        "The node's certificate for other nodes, in PEM, with the URI streamlog:node:N of its id.",
    )
    peer_key_file: str = setting(PathSetting(""), "The private key of peer.cert.file.")
    peer_ca_file: str = setting(PathSetting(""), "CAs that the certificates of nodes come from.")
    bind_protocol: str = setting(
        ChoiceSetting("auto", ("auto", GRPC, GRPC_TLS)),
        "What clients speak at bind. auto: grpc-tls with a tls.cert.file, else grpc. In TOML the key"
        " needs quotes.",
    )
    tls_cert_file: str = setting(
        PathSetting(""),
        "The certificate of listeners with TLS, in PEM, for the hosts that they advertise.",
    )
    tls_key_file: str = setting(PathSetting(""), "The private key of tls.cert.file.")
    tls_ca_file: str = setting(
        PathSetting(""),
        "CAs that tls.cert.file of all nodes comes from: nodes ask each other at bind for peer.port."
        " Empty: the public ones.",
    )
    tls_client_ca_file: str = setting(
        PathSetting(""), "CAs that the certificates of clients at a grpc-mtls listener come from."
    )
    # Logins.
    authentication: str = setting(
        ChoiceSetting("auto", ("auto", "off", "optional", "required")),
        "required: clients log in, and may do what ACLs allow. off: anybody may do anything."
        " optional, while a cluster is being closed: ACLs hold for those who log in, the others may"
        " do anything. auto: required when bind speaks TLS, or with a grpc-mtls listener,"
        " admin.password.file or oidc.issuer; else off.",
    )
    admin_password_file: str = setting(
        PathSetting(""),
        "File with the password of the user admin, who is created with all rights in a cluster"
        " that never had users; otherwise it changes nothing.",
    )
    session_lifetime_ms: int = setting(
        IntegerSetting(3_600_000, 1_000, 86_400_000),
        "For how long calls can begin with the token of a login.",
        live=True,
    )
    oidc_issuer: str = setting(
        TextSetting(""), "URL of the OpenID provider whose JWTs are accepted; empty: none are."
    )
    oidc_audience: str = setting(TextSetting(""), "What the claim aud of a JWT must name.")
    oidc_jwks_url: str = setting(
        TextSetting(""), "Where the provider's keys are; empty: where its discovery document says."
    )
    oidc_ca_file: str = setting(
        PathSetting(""), "CAs that the provider's certificate comes from; empty: the system's."
    )
    oidc_user_claim: str = setting(
        TextSetting("sub"), "The claim that names the user; ACLs call it User:oidc:NAME."
    )
    oidc_roles_claim: str = setting(
        TextSetting(""), "A claim that lists roles of the user; empty: the provider gives none."
    )
    audit_file: str = setting(
        PathSetting(""),
        "File that gets a line of JSON for each login, refusal and change; empty: none.",
    )
    # Replication.
    heartbeat_interval_ms: int = setting(
        IntegerSetting(100, 5, 10_000), "Pause between heartbeats to another node."
    )
    election_timeout_ms: int = setting(
        IntegerSetting(800, 20, 120_000),
        "A node that was silent for so long is taken for dead; elections of its groups follow.",
    )
    replication_inflight_bytes: int = setting(
        IntegerSetting(8 * MIB, 64 * KIB, GIB),
        "Entries on their way to one replica and not yet answered.",
    )
    replication_message_bytes: int = setting(
        IntegerSetting(MIB, 4 * KIB, 32 * MIB),
        "Entries in one message to one replica; a larger entry goes alone.",
    )
    replication_uncommitted_bytes: int = setting(
        IntegerSetting(64 * MIB, MIB, GIB),
        "Appended and not yet committed entries of one partition; beyond it, produce is refused.",
    )
    replication_elections_concurrent: int = setting(
        IntegerSetting(64, 1, 10_000),
        "Elections that a node starts at the same time after another one died.",
    )
    clock_offset_max_ms: int = setting(
        IntegerSetting(10_000, 500, 86_400_000),
        "How far the node's clock may be from the time that most nodes have. One that is further"
        " off is an error in the log and the node is not ready; until it is set right, records get"
        " the time of the others, and the node deletes nothing because of its age.",
        live=True,
    )
    # Journal and checkpoints.
    disk_reserve_bytes: int = setting(
        IntegerSetting(256 * MIB, 0, 1 << 50),
        "A file of this size holds space for votes, checkpoints, deletions and starts, which"
        " other programs can not take. When nothing else is left, records are refused as"
        " DISK_FULL.",
        live=True,
    )
    journal_file_bytes: int = setting(
        IntegerSetting(64 * MIB, MIB, GIB), "Size of one journal file."
    )
    journal_files: int = setting(
        IntegerSetting(8, 3, 1_024),
        "Journal files; when all hold bytes that no checkpoint covers, produce waits.",
    )
    journal_direct_bytes: int = setting(
        IntegerSetting(256 * KIB, 4 * KIB, 32 * MIB),
        "An append of at least this size, or within a sixteenth of it,"
        " goes straight to its segment file and the journal gets a"
        " reference.",
    )
    checkpoint_interval_ms: int = setting(
        IntegerSetting(5_000, 10, 600_000),
        "Longest pause between checkpoints while there is something to write.",
    )
    snapshot_bytes: int = setting(
        IntegerSetting(8 * MIB, 4 * KIB, GIB),
        "Log of a state machine after which a snapshot replaces it.",
    )
    snapshot_records: int = setting(
        IntegerSetting(50_000, 10, 10_000_000),
        "Records of a state machine after which a snapshot replaces them.",
    )
    # Topics that say nothing themselves.
    default_partitions: int = setting(
        IntegerSetting(1, 1, 10_000), "Partitions of a topic that names no number.", live=True
    )
    default_replication_factor: int = setting(
        IntegerSetting(3, 1, 7),
        "Replicas of a topic that names no number; with fewer nodes, as many as there are.",
        live=True,
    )
    auto_create_topics: bool = setting(
        BooleanSetting(False),
        "A topic that a Kafka client asks for is created with the defaults, if the client allows"
        " that and its user may create it.",
        live=True,
    )
    # Consumer groups.
    groups_partitions: int = setting(
        IntegerSetting(16, 1, 1_000),
        "Partitions of __consumer_offsets, __queues and __schedules, when this node makes them;"
        " they never change afterwards.",
    )
    groups_replication_factor: int = setting(
        IntegerSetting(3, 1, 7),
        "Replicas of __consumer_offsets, when this node is the one that makes it; with fewer"
        " nodes, as many as there are.",
    )
    groups_offset_retention_ms: int = setting(
        IntegerSetting(604_800_000, 60_000, 13_031_249 * 86_400_000),
        "How long the committed offsets of a consumer group without members are kept.",
        live=True,
    )
    groups_consumer_session_timeout_ms: int = setting(
        IntegerSetting(45_000, 1_000, 1_800_000),
        "Session timeout of Kafka's consumers with group.protocol=consumer; all others choose"
        " their own.",
        live=True,
    )
    groups_no_progress_ms: int = setting(
        IntegerSetting(0, 0, 86_400_000),
        "Members that own partitions, are alive and handle nothing for so long are expired by"
        " this node; 0: they are not.",
    )
    groups_alarm_no_progress_ms: int = setting(
        IntegerSetting(300_000, 0, 86_400_000),
        "A member of a consumer group that owns partitions and handles nothing for so long is an"
        " alarm: in the log, in the metrics, in what is told of the group; 0: it is not.",
        live=True,
    )
    groups_alarm_unowned_ms: int = setting(
        IntegerSetting(120_000, 0, 86_400_000),
        "A partition that a consumer group subscribes to and that none of its members owns for so"
        " long is an alarm; 0: it is not.",
        live=True,
    )
    groups_survey_ms: int = setting(
        IntegerSetting(15_000, 0, 3_600_000),
        "How often a node looks at the lag and the alarms of the consumer groups that it"
        " coordinates, and at the depth and the rates of its queues; 0: never.",
        live=True,
    )
    # Limits.
    message_bytes: int = setting(
        IntegerSetting(33 * MIB, 64 * KIB, 256 * MIB),
        "Largest message that the node takes from a client; what it stores it sends, whatever its"
        " size.",
    )
    connection_inflight_bytes: int = setting(
        IntegerSetting(16 * MIB, 64 * KIB, GIB),
        "Produce requests of one stream that are not yet answered; beyond it, the node reads no"
        " more of the stream.",
        live=True,
    )
    node_inflight_bytes: int = setting(
        IntegerSetting(64 * MIB, MIB, 16 * GIB),
        "Produce requests of all streams that are not yet answered.",
        live=True,
    )
    fetch_buffer_bytes: int = setting(
        IntegerSetting(32 * MIB, MIB, 16 * GIB),
        "Read from disk for fetches at a time, over all streams.",
        live=True,
    )
    publish_buffer_bytes: int = setting(
        IntegerSetting(32 * MIB, MIB, 16 * GIB),
        "Records that were published one by one and have no result yet, over all connections.",
    )
    subscribe_buffer_bytes: int = setting(
        IntegerSetting(128 * MIB, MIB, 16 * GIB),
        "Records above 1 MiB that are on their way to subscribers, over all connections.",
        live=True,
    )
    subscribe_message_bytes: int = setting(
        IntegerSetting(4 * MIB, 64 * KIB, 256 * MIB),
        "Largest message to a subscriber that does not say how much it takes; 4 MiB is what gRPC"
        " libraries take unless told otherwise.",
        live=True,
    )
    open_files: int = setting(
        IntegerSetting(512, 32, 1_000_000),
        "Descriptors of segment and index files that are kept open.",
    )
    open_connections: int = setting(
        IntegerSetting(0, 0, 1_000_000),
        "Connections that clients and other nodes may have at a time; a further one is closed at"
        " once. 0: as many as the limit on open files (ulimit -n) leaves.",
    )
    open_connections_per_address: int = setting(
        IntegerSetting(0, 0, 1_000_000, unlimited=0),
        "Connections that clients of one IP address may have at a time. In TOML the key needs quotes.",
    )
    handshake_timeout_ms: int = setting(
        IntegerSetting(5_000, 100, 120_000),
        "A connection that has not finished its handshake within this time is closed.",
    )
    request_timeout_ms: int = setting(
        IntegerSetting(30_000, 100, 600_000),
        "Longest time that a change of metadata or a produce request waits for a majority.",
        live=True,
    )
    retention_check_ms: int = setting(
        IntegerSetting(30_000, 100, 3_600_000),
        "How often a node looks for segments to delete by retention.ms or retention.bytes.",
        live=True,
    )
    scrub_interval_ms: int = setting(
        IntegerSetting(86_400_000, 0, 31_536_000_000),
        "Pause between two rounds in which a node reads all of its logs, so that corruption is"
        " found and repaired from other replicas; 0: none.",
        live=True,
    )
    scrub_bytes_per_second: int = setting(
        IntegerSetting(8 * MIB, 64 * KIB, 16 * GIB),
        "How fast a round of scrubbing reads.",
        live=True,
    )
    shutdown_handover_ms: int = setting(
        IntegerSetting(5_000, 0, 60_000),
        "Longest time that a node which stops spends on handing its leaderships over; 0: none.",
        live=True,
    )
    leader_return_ms: int = setting(
        IntegerSetting(10_000, 0, 3_600_000),
        "How often a node looks for partitions whose preferred leader is another node that is"
        " ready; found twice, they are handed to it. 0: never.",
        live=True,
    )
    move_bytes_per_second: int = setting(
        IntegerSetting(64 * MIB, 0, 16 * GIB, unlimited=0),
        "How fast this node copies to replicas that are new, all of them together; 0: as fast as"
        " it can.",
        live=True,
    )
    balance_leaders: bool = setting(
        BooleanSetting(True),
        "While this node leads the metadata: change which node of a partition is the preferred"
        " leader, some at a time, so that all nodes are equally often. Turn it off where leaders"
        " shall stay as `streamlog partition move` named them.",
        live=True,
    )
    balance_replicas: bool = setting(
        BooleanSetting(False),
        "While this node leads the metadata: move replicas by itself, some at a time, so that all"
        " nodes hold equally many. `streamlog cluster rebalance` shows and does the same when"
        " asked.",
        live=True,
    )

    def __post_init__(self) -> None:
        """Raises StreamlogError(INVALID_CONFIG) for a value that is not allowed."""
        for key, each in NODE_SETTINGS.items():
            object.__setattr__(self, field_of(key), each.check(getattr(self, field_of(key))))
        for key, value in implied(self).items():
            object.__setattr__(self, field_of(key), value)
        check_security(self)
        self._check_addresses()
        if self.election_timeout_ms < ELECTION_HEARTBEATS_MIN * self.heartbeat_interval_ms:
            raise refusal(
                "election.timeout.ms",
                self.election_timeout_ms,
                f"at least {ELECTION_HEARTBEATS_MIN} times heartbeat.interval.ms"
                f" ({self.heartbeat_interval_ms})",
            )

    def __getitem__(self, key: str) -> Any:
        """The value of a setting."""
        return getattr(self, field_of(key))

    def _check_addresses(self) -> None:
        """Refuse what can not be bound or reached; fill in what was left out."""
        if self.peer_port and self.bind.endswith(f":{self.peer_port}"):
            raise refusal(
                "peer.port", self.peer_port, f"another port than that of bind ({self.bind})"
            )
        for other, port in (("bind", port_of(self.bind)), ("peer.port", self.peer_port)):
            if port and self.operations_bind.endswith(f":{port}"):
                raise refusal(
                    "operations.bind",
                    self.operations_bind,
                    f"another port than that of {other} ({port})",
                )
        self._check_listeners()
        if not self.advertised:
            object.__setattr__(self, "advertised", self.bind)
        if is_unspecified(host_of(self.advertised)):
            raise refusal(
                "advertised", self.advertised, "an address that others can reach, not a wildcard"
            )
        if not self.controllers:
            object.__setattr__(self, "controllers", ((self.node_id, self.advertised),))
        if self.bootstrap and not self.is_controller:
            listed = ", ".join(str(node_id) for node_id, _ in self.controllers)
            raise refusal(
                "new.cluster",
                "true",
                f"only on a controller; node {self.node_id} is not of {listed}",
            )

    def _check_listeners(self) -> None:
        """Refuse a port that is taken, and an address that is of no use to clients."""
        taken = {
            port_of(self.bind): "bind",
            self.peer_port: "peer.port",
            port_of(self.operations_bind or ":0"): "operations.bind",
        }
        for each in self.listeners:
            port = port_of(each.bind)
            if port and port in taken:
                allowed = f"another port than that of {taken[port]} ({port})"
                raise refusal("listeners", each, allowed)
            taken[port] = each.name
            if is_unspecified(host_of(each.advertised)) or not port_of(each.advertised):
                allowed = "an advertised address that clients can reach: name=protocol@host:port/host:port"
                raise refusal("listeners", each, allowed)

    @property
    def client_listeners(self) -> tuple[ListenerConfig, ...]:
        """All listeners for clients; the first one is that of `bind`."""
        return (
            ListenerConfig(CLIENTS, self.bind_protocol, self.bind, self.advertised),
            *self.listeners,
        )

    @property
    def is_controller(self) -> bool:
        """The node is one of the controllers."""
        return any(node_id == self.node_id for node_id, _ in self.controllers)

    @property
    def bootstraps_alone(self) -> bool:
        """The node forms a cluster of its own while its directory is blank."""
        return self.bootstrap and len(self.controllers) == 1

    @classmethod
    def from_text(cls, values: Mapping[str, str]) -> NodeConfig:
        """Defaults, changed by text values by key. Raises StreamlogError(INVALID_CONFIG)."""
        parsed = parse_settings(values, NODE_SETTINGS, "a node")
        fields: dict[str, Any] = {field_of(key): value for key, value in parsed.items()}
        return cls(**fields)


NODE_SETTINGS: Final = settings_of(NodeConfig)
"""By key."""
