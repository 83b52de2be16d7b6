"""Declares the settings of a node: its identity, addresses, security and limits.

The command line overrides the environment, which overrides the file. The code that reads those
sources passes the merged text values to `NodeConfig.from_text`.

Invariant: every NodeConfig is valid, including the constraints between its settings.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from streamlog.model.hosts import is_loopback, is_wildcard_address
from streamlog.model.settings.address import (
    CLEAR_TEXT_PROTOCOLS,
    CLIENTS_LISTENER,
    GRPC,
    GRPC_TLS,
    AddressSetting,
    ControllersSetting,
    ListenerConfig,
    ListenersSetting,
    host_of,
    port_of,
)
from streamlog.model.settings.host import HostNameSetting, NodeIdsSetting, ProcessCountSetting
from streamlog.model.settings.origins import OriginsSetting
from streamlog.model.settings.proxies import ProxiesSetting, proxies_by_listener
from streamlog.model.settings.quantity import GIB, KIB, MIB
from streamlog.model.settings.security import check_security, implied_security_settings
from streamlog.model.settings.setting import (
    BooleanSetting,
    ChoiceSetting,
    IntegerSetting,
    PathSetting,
    TextSetting,
    field_name_of,
    invalid_value_error,
    parse_settings,
    setting,
    settings_of,
)

NODE_ID_MAX = 2**31 - 1
ELECTION_HEARTBEATS_MIN = 3
"""The fewest heartbeats per election timeout. It allows for one that is lost and one that is late.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeConfig:
    """The validated settings of a node."""

    # Identity and addresses.
    node_id: int = setting(
        IntegerSetting(1, 1, NODE_ID_MAX),
        "The id of this node. Each node of a cluster needs a different id.",
    )
    bind: str = setting(
        AddressSetting("127.0.0.1:9092"),
        "The address on which the node listens for clients of the native API. An address other"
        " than loopback needs a secured node, or the setting insecure.",
    )
    advertised: str = setting(
        AddressSetting("", optional=True),
        "The address at which clients and other nodes reach this node. If it is empty, the node"
        " advertises bind. Set it when bind is a wildcard such as 0.0.0.0, or when the node is"
        " behind NAT.",
    )
    listeners: tuple[ListenerConfig, ...] = setting(
        ListenersSetting(()),
        "Additional named addresses for clients. Add one for Kafka or AMQP clients, or for clients on"
        " another network. A client that connects to a listener gets the address that each node"
        " advertises under the same name. If a node has no listener of that name, the client gets"
        " that node's main address, which the setting `advertised` holds. Listeners need cluster version 2.",
    )
    peer_port: int = setting(
        IntegerSetting(0, 0, 65_535),
        "The TCP port on which the node accepts other nodes, on the host of bind. With 0, the"
        " system chooses a port at each start. Set a fixed port if there is a firewall between"
        " the nodes.",
    )
    rack: str = setting(
        TextSetting(""),
        "The failure domain of this node, such as a rack or an availability zone. The cluster"
        " spreads the replicas of each partition over different racks.",
    )
    host_name: str = setting(
        HostNameSetting(""),
        "The name of the machine that this node shares with other nodes. It is a label, not an"
        " address. The cluster never puts two replicas of a partition, or two controllers, on one"
        " host. A node without a host name counts as a host of its own. Host names need cluster"
        " version 13.",
    )
    processes: str = setting(
        ProcessCountSetting("1"),
        "How many nodes the server runs on this machine, each in its own process. They share the"
        " limits on buffers, the journal's size and the disk reserve. Their host.name defaults to"
        " host-ID, where ID is node.id. The value auto means one node for every two cores. Once"
        " there are several nodes, auto keeps their number.",
    )
    process_node_ids: tuple[int, ...] = setting(
        NodeIdsSetting(()),
        "The node ids of the processes after the first. If it is empty, they are node.id plus"
        " 1000, plus 2000, and so on. Set it if one of those ids was used before.",
    )
    process_port_step: int = setting(
        IntegerSetting(10, 1, 10_000),
        "How much higher each port of a process is than the same port of the previous process.",
    )
    controllers: tuple[tuple[int, str], ...] = setting(
        ControllersSetting(()),
        "The nodes that store the cluster's metadata. Give every node the same list. If it is"
        " empty, this node is the only controller.",
    )
    """The id and the address of each controller, sorted by node id."""
    bootstrap: bool = setting(
        BooleanSetting(False),
        "Whether the controllers form a new cluster when all their data directories are empty."
        " It has no effect on a node that already belongs to a cluster. Remove it after the first"
        " start. Otherwise a single controller that loses its disk may form a second,"
        " empty cluster. The former name,"
        " bootstrap, still works. It is unrelated to the --bootstrap option of other commands,"
        " which names nodes to connect to.",
    )
    """Whether the controllers form a new cluster. Operators write this setting as `new.cluster`."""
    insecure: bool = setting(
        BooleanSetting(False),
        "Whether an unsecured node may listen on addresses other than loopback. A node is"
        " unsecured unless it has TLS on those addresses, peer.tls = required and authentication"
        " = required. Set it only on a network that you trust.",
    )
    operations_bind: str = setting(
        AddressSetting("", optional=True),
        "The address on which the node serves /metrics, /healthz and /readyz over HTTP, without"
        " a login. If it is empty, the node does not serve them. Set it for Prometheus and for"
        " health probes.",
    )
    operations_tls: bool = setting(
        BooleanSetting(False),
        "Whether operations.bind serves HTTPS, with the certificate in tls.cert.file.",
    )
    operations_insecure: bool = setting(
        BooleanSetting(False),
        "Whether operations.bind may listen without TLS on an address other than loopback. It"
        " does not affect the other listeners.",
    )
    # TLS.
    certs_dir: str = setting(
        PathSetting(""),
        "The directory that `streamlog certs init` created for this node. It supplies every"
        " certificate, key and CA file for peers and listeners that is not set separately. The"
        " node rereads those files every 10 seconds and on SIGHUP.",
    )
    peer_tls: str = setting(
        ChoiceSetting("auto", ("auto", "off", "optional", "required")),
        "Whether nodes use mutual TLS with each other. With required, the node never uses clear"
        " text. With optional, it accepts both, and uses TLS with every node that offers it. Use"
        " optional only while you secure a running cluster. The value auto means required if"
        " there is a peer.cert.file, and off otherwise.",
    )
    peer_cert_file: str = setting(
        PathSetting(""),
        "The PEM file with the certificate that this node presents to other nodes. The"
        " certificate must contain the URI streamlog:node:N, where N is the node's id.",
    )
    peer_key_file: str = setting(
        PathSetting(""), "The PEM file with the private key of peer.cert.file."
    )
    peer_ca_file: str = setting(
        PathSetting(""), "The PEM file with the CAs that issue the nodes' peer certificates."
    )
    bind_protocol: str = setting(
        ChoiceSetting("auto", ("auto", GRPC, GRPC_TLS)),
        "Whether clients connect to bind in clear text (grpc) or with TLS (grpc-tls). The value"
        " auto means grpc-tls if there is a tls.cert.file, and grpc otherwise.",
    )
    tls_cert_file: str = setting(
        PathSetting(""),
        "The PEM file with the certificate that TLS listeners present to clients. It must be"
        " valid for every host that those listeners advertise.",
    )
    tls_key_file: str = setting(
        PathSetting(""), "The PEM file with the private key of tls.cert.file."
    )
    tls_ca_file: str = setting(
        PathSetting(""),
        "The PEM file with the CAs that issue the tls.cert.file of all nodes. A node needs it"
        " because it connects to another node's bind address to ask for its peer port. If it is"
        " empty, the node trusts the public CAs.",
    )
    tls_client_ca_file: str = setting(
        PathSetting(""),
        "The PEM file with the CAs that issue client certificates. Listeners whose protocol ends"
        " in -mtls need it.",
    )
    # Logins.
    authentication: str = setting(
        ChoiceSetting("auto", ("auto", "off", "optional", "required")),
        "Whether clients must log in. With required, they must, and they may do only what ACLs"
        " allow. With off, anybody may do anything. With optional, ACLs apply to clients that log"
        " in, and the others may do anything. Use optional only while you secure a running"
        " cluster. The value auto means required if bind uses TLS, or if there is a mutual TLS"
        " listener, an admin.password.file or an oidc.issuer. Otherwise it means off.",
    )
    loopback_passwords: bool = setting(
        BooleanSetting(False),
        "Whether a listener on a loopback address accepts passwords without TLS. AMQP, MQTT, STOMP,"
        " Redis and NATS clients send the password itself, and so do Kafka clients with PLAIN. Turn"
        " this on for applications or a TLS proxy on the node's own machine.",
    )
    websocket_origins: str = setting(
        OriginsSetting(""),
        "The web sites whose pages may connect to WebSocket listeners, such as"
        " https://app.example.com. Pages on localhost need no entry, and * allows all sites. Neither"
        " of those two rules applies to a listener that takes client certificates.",
    )
    proxy_protocol: str = setting(
        ProxiesSetting(""),
        "The load balancers that begin each connection with a header of the PROXY protocol, for each"
        " listener. The node then uses the client's address from that header in its limits and"
        " logs. Other addresses connect without a header. gRPC listeners cannot read it.",
    )
    admin_password_file: str = setting(
        PathSetting(""),
        "The file with the initial password of the user admin. A cluster that has never had"
        " users creates that user with all permissions. In any other cluster, the file changes no"
        " user or password.",
    )
    session_lifetime_ms: int = setting(
        IntegerSetting(3_600_000, 1_000, 86_400_000),
        "How long the session token from a login can be used to start calls. After that, the"
        " client must log in again. Lower it to limit how long a leaked token is useful.",
        live=True,
    )
    oidc_issuer: str = setting(
        TextSetting(""),
        "The URL of the OpenID provider whose JSON Web Tokens (JWTs) the node accepts. If it is"
        " empty, the node accepts no JWTs. It needs oidc.audience.",
    )
    oidc_audience: str = setting(
        TextSetting(""), "The value that the aud claim of a JWT must contain."
    )
    oidc_jwks_url: str = setting(
        TextSetting(""),
        "The URL of the OpenID provider's signing keys. If it is empty, the node takes the URL"
        " from the provider's discovery document.",
    )
    oidc_ca_file: str = setting(
        PathSetting(""),
        "The PEM file with the CAs that issue the OpenID provider's TLS certificate. If it is"
        " empty, the node trusts the system's CAs.",
    )
    oidc_user_claim: str = setting(
        TextSetting("sub"),
        "The claim of a JWT that holds the user's name. ACLs refer to that user as User:oidc:NAME.",
    )
    oidc_roles_claim: str = setting(
        TextSetting(""),
        "The claim of a JWT that lists the user's roles. If it is empty, the node takes no roles"
        " from tokens.",
    )
    audit_file: str = setting(
        PathSetting(""),
        "The file to which the node appends one line of JSON for each login, refusal and change."
        " If it is empty, the node keeps no audit file.",
    )
    # Replication.
    heartbeat_interval_ms: int = setting(
        IntegerSetting(100, 5, 10_000),
        "How often the node sends heartbeats to other nodes. It may be at most a third of"
        " election.timeout.ms.",
    )
    heartbeat_mesh_nodes: int = setting(
        IntegerSetting(16, 1, 10_000),
        "The size of the largest cluster in which all nodes exchange heartbeats with each other."
        " In a larger cluster, a node exchanges them only with the controllers and with the nodes"
        " that it shares partitions with. Use the same value on all nodes.",
    )
    election_timeout_ms: int = setting(
        IntegerSetting(800, 20, 120_000),
        "How long a node may be silent before the others consider it dead and elect new leaders"
        " for its partitions. A lower value gives faster failover. Raise it if a slow network or"
        " a busy machine causes needless elections.",
    )
    replication_inflight_bytes: int = setting(
        IntegerSetting(8 * MIB, 64 * KIB, GIB),
        "The maximum amount of data that a leader has sent to one replica and that the replica"
        " has not yet acknowledged. Raise it if nodes have a fast link with a long round trip.",
    )
    replication_message_bytes: int = setting(
        IntegerSetting(MIB, 4 * KIB, 32 * MIB),
        "The maximum amount of data that a leader sends to a replica in one message. A larger"
        " batch is sent in a message of its own.",
    )
    replication_uncommitted_bytes: int = setting(
        IntegerSetting(64 * MIB, MIB, GIB),
        "The maximum amount of data per partition that is appended but not yet committed. At the"
        " limit, the leader refuses new batches until earlier ones commit.",
    )
    replication_elections_concurrent: int = setting(
        IntegerSetting(64, 1, 10_000),
        "This setting has no effect. It is accepted so that existing configurations keep working.",
    )
    clock_offset_max_ms: int = setting(
        IntegerSetting(10_000, 500, 86_400_000),
        "How far this node's clock may differ from the time on which most nodes agree. Beyond"
        " that, the node logs an error and is not ready. Until its clock is corrected, it stamps"
        " records with the other nodes' time and deletes nothing by age.",
        live=True,
    )
    # Journal and checkpoints.
    disk_reserve_bytes: int = setting(
        IntegerSetting(256 * MIB, 0, 1 << 50),
        "The size of a file that reserves disk space for votes, checkpoints, deletions and"
        " restarts, so that other programs cannot take that space. When only the reserve is left,"
        " the node refuses new records with DISK_FULL.",
        live=True,
    )
    journal_file_bytes: int = setting(
        IntegerSetting(64 * MIB, MIB, GIB),
        "The size of each file of the journal, which is the node's write-ahead log. The journal"
        " takes journal.files times this much disk space.",
    )
    journal_files: int = setting(
        IntegerSetting(8, 3, 1_024),
        "The number of journal files. When all of them hold data that no checkpoint covers yet,"
        " producers wait. Raise it to absorb longer bursts of writes.",
    )
    journal_direct_bytes: int = setting(
        IntegerSetting(256 * KIB, 4 * KIB, 32 * MIB),
        "The size from which an append is written directly to its segment file. The journal then"
        " gets only a reference, so the data is written once instead of twice. Appends that are"
        " up to a sixteenth smaller count too.",
    )
    checkpoint_interval_ms: int = setting(
        IntegerSetting(5_000, 10, 600_000),
        "The longest time between checkpoints while there is new data. A checkpoint fsyncs the"
        " segment files, so that journal files can be reused. A lower value leaves less to replay"
        " after a crash, and costs more fsyncs.",
    )
    snapshot_bytes: int = setting(
        IntegerSetting(8 * MIB, 4 * KIB, GIB),
        "How much data an internal log, such as that of the metadata or of committed offsets,"
        " may gain before a snapshot replaces it. A lower value leaves less to replay, and writes"
        " snapshots more often. If the last snapshot was larger, its size applies instead.",
    )
    snapshot_records: int = setting(
        IntegerSetting(50_000, 10, 10_000_000),
        "How many records an internal log may gain before a snapshot replaces it. The node takes"
        " a snapshot when it reaches either this limit or snapshot.bytes.",
    )
    # Defaults for new topics.
    default_partitions: int = setting(
        IntegerSetting(1, 1, 10_000),
        "The number of partitions of a topic that is created without specifying one.",
        live=True,
    )
    default_replication_factor: int = setting(
        IntegerSetting(3, 1, 7),
        "The number of replicas per partition of a topic that is created without specifying one."
        " A cluster with fewer hosts uses one replica per host.",
        live=True,
    )
    auto_create_topics: bool = setting(
        BooleanSetting(False),
        "Whether the node creates a missing topic, with default settings, when a Kafka client"
        " asks for it. The client must allow automatic creation, and its user needs the"
        " permission to create the topic.",
        live=True,
    )
    # Consumer groups.
    groups_partitions: int = setting(
        IntegerSetting(16, 1, 1_000),
        "The number of partitions of the internal topics __consumer_offsets, __queues and"
        " __schedules. Each partition has one coordinator. The value applies when this node"
        " creates one of those topics, and the number cannot change afterwards.",
    )
    groups_replication_factor: int = setting(
        IntegerSetting(3, 1, 7),
        "The number of replicas per partition of the internal topics __consumer_offsets,"
        " __queues, __schedules, __schemas, __erasures, __messaging, __sessions and __mailboxes."
        " The value applies when this node creates one of"
        " those topics."
        " A cluster with fewer hosts uses one replica per host.",
    )
    groups_offset_retention_ms: int = setting(
        IntegerSetting(604_800_000, 60_000, 13_031_249 * 86_400_000),
        "How long the committed offsets of a consumer group without members are kept. Raise it"
        " if consumers may be stopped for longer than this.",
        live=True,
    )
    transaction_max_timeout_ms: int = setting(
        IntegerSetting(3_600_000, 1_000, 86_400_000),
        "The longest timeout that a producer may choose for its transactions. An open transaction"
        " holds up the committed readers of its partitions, so a producer that crashes can stall"
        " them for this long. The default is the timeout that Flink asks for.",
        live=True,
    )
    transactional_id_expiration_ms: int = setting(
        IntegerSetting(604_800_000, 60_000, 365 * 86_400_000),
        "How long an unused transactional id is remembered. Its producer must then be initialized"
        " again.",
        live=True,
    )
    messaging_prepared_queues: int = setting(
        IntegerSetting(500, 0, 100_000),
        "While the cluster has at most this many stored queues, a queue gets its topic when it is"
        " declared. Further queues get theirs with their first message, so they cost little until"
        " then, and that message takes longer.",
        live=True,
    )
    mqtt_session_partitions: int = setting(
        IntegerSetting(6, 0, 64),
        "The number of partitions of the internal topic __sessions, over which MQTT's sessions are"
        " spread. The first client that connects to a cluster of three or more nodes creates it, and"
        " the number cannot change afterwards. With 0 on all nodes, one node keeps all sessions.",
    )
    mqtt_backlog_max_bytes: int = setting(
        IntegerSetting(4 * GIB, KIB, 1 << 40),
        "How much may wait for one MQTT session or shared subscription. Each QoS 1 or 2 message"
        " counts with its topic and its properties. Large backlogs are kept on disk. Give all nodes"
        " the same value, because any of them may keep the sessions.",
        live=True,
    )
    mqtt_backlog_overflow: str = setting(
        ChoiceSetting("refuse", ("refuse", "drop")),
        "What happens to a message when one of its MQTT subscribers has reached"
        " mqtt.backlog.max.bytes. With refuse, its publisher gets an error. With drop, the full"
        " subscriber misses it, which is counted and logged.",
        live=True,
    )
    groups_consumer_session_timeout_ms: int = setting(
        IntegerSetting(45_000, 1_000, 1_800_000),
        "How long a Kafka consumer with group.protocol=consumer may send no heartbeat before it"
        " is removed from its consumer group. All other consumers choose their own session"
        " timeout.",
        live=True,
    )
    groups_no_progress_ms: int = setting(
        IntegerSetting(0, 0, 86_400_000),
        "How long a live member of a consumer group may own partitions without making progress"
        " before this node removes it. With 0, such members are never removed. Set it well above"
        " the longest time that one record can take.",
    )
    groups_alarm_no_progress_ms: int = setting(
        IntegerSetting(300_000, 0, 86_400_000),
        "How long a member of a consumer group may own partitions without making progress before"
        " the node raises an alarm. The alarm appears in the log, the metrics and the description"
        " of the consumer group. With 0, there is no such alarm.",
        live=True,
    )
    groups_alarm_unowned_ms: int = setting(
        IntegerSetting(120_000, 0, 86_400_000),
        "How long a partition to which a consumer group subscribes may be without an owner"
        " before the node raises an alarm. With 0, there is no such alarm.",
        live=True,
    )
    groups_survey_ms: int = setting(
        IntegerSetting(15_000, 0, 3_600_000),
        "How often the node measures the lag and checks the alarms of the consumer groups that"
        " it coordinates, and measures the depth and rates of its queues. With 0, it never does.",
        live=True,
    )
    # Limits.
    message_bytes: int = setting(
        IntegerSetting(33 * MIB, 64 * KIB, 256 * MIB),
        "The size of the largest request message that the node accepts from a client. It does"
        " not limit responses, so stored batches of any size can still be read.",
    )
    connection_inflight_bytes: int = setting(
        IntegerSetting(16 * MIB, 64 * KIB, GIB),
        "The maximum size of the unanswered produce requests of one stream. At the limit, the"
        " node stops reading from that stream. Raise it for a fast producer with a long round"
        " trip.",
        live=True,
    )
    node_inflight_bytes: int = setting(
        IntegerSetting(64 * MIB, MIB, 16 * GIB),
        "The maximum size of the unanswered produce requests of all streams together. At the"
        " limit, producers wait. Lower it to save memory.",
        live=True,
    )
    fetch_buffer_bytes: int = setting(
        IntegerSetting(32 * MIB, MIB, 16 * GIB),
        "The maximum amount of data that the node reads from disk for all fetches at one time."
        " At the limit, further reads wait. Raise it if many consumers read old data at once.",
        live=True,
    )
    publish_buffer_bytes: int = setting(
        IntegerSetting(32 * MIB, MIB, 16 * GIB),
        "The maximum size of the records that all clients have sent with Publish or"
        " PublishStream and that have no result yet. At the limit, those clients wait.",
    )
    subscribe_buffer_bytes: int = setting(
        IntegerSetting(128 * MIB, MIB, 16 * GIB),
        "The maximum total size of the records above 1 MiB that are being sent to clients of"
        " Subscribe. At the limit, those clients wait.",
        live=True,
    )
    subscribe_message_bytes: int = setting(
        IntegerSetting(4 * MIB, 64 * KIB, 256 * MIB),
        "The size of the largest message that the node sends to a client of Subscribe that"
        " states no limit of its own. The default is what gRPC libraries accept by default.",
        live=True,
    )
    open_files: int = setting(
        IntegerSetting(512, 32, 1_000_000),
        "The number of segment and index files that the node keeps open. Raise it if the node"
        " has many active partitions. These files count toward the process's limit on open files"
        " (ulimit -n).",
    )
    open_connections: int = setting(
        IntegerSetting(0, 0, 1_000_000),
        "The maximum number of connections from clients and other nodes. The node closes further"
        " connections immediately. With 0, it allows as many as the process's limit on open files"
        " (ulimit -n) leaves room for.",
    )
    open_connections_per_address: int = setting(
        IntegerSetting(0, 0, 1_000_000, unlimited=0),
        "The maximum number of client connections from one IP address. Set it to keep one"
        " machine from using up all connections. Clients behind one NAT or proxy share an"
        " address.",
    )
    handshake_timeout_ms: int = setting(
        IntegerSetting(5_000, 100, 120_000),
        "How long a new connection may take to finish its handshake before the node closes it."
        " Raise it for clients on very slow networks.",
    )
    tcp_keepalive_ms: int = setting(
        IntegerSetting(180_000, 1_000, 28_800_000, unlimited=0),
        "How long a client's connection may be idle before the node probes it with TCP keepalive."
        " If the client's machine does not answer for as long again, the node closes the"
        " connection. With 0, it sends no probes. gRPC listeners use their own pings instead.",
    )
    request_timeout_ms: int = setting(
        IntegerSetting(30_000, 100, 600_000),
        "How long a produce request or a metadata change waits for a majority of replicas. After"
        " that the request fails, but it may still take effect.",
        live=True,
    )
    # Background work.
    retention_check_ms: int = setting(
        IntegerSetting(30_000, 100, 3_600_000),
        "How often the node looks for segments that are beyond their topic's retention.ms or"
        " retention.bytes, and for partitions that are due to be compacted. Lower it if a short"
        " retention must take effect promptly.",
        live=True,
    )
    cleaner_bytes_per_second: int = setting(
        IntegerSetting(32 * MIB, 64 * KIB, 16 * GIB),
        "How fast the node reads stored data while it compacts, merges or erases records."
        " Compressed batches count at their uncompressed size. Raise it if the cleaner falls"
        " behind, and lower it if cleaning slows clients down.",
        live=True,
    )
    cleaner_memory_bytes: int = setting(
        IntegerSetting(128 * MIB, KIB, 16 * GIB),
        "The most memory that the cleaner uses to remember keys. If the new records of a partition"
        " have more keys than fit, the cleaner needs several passes, and each pass reads the whole"
        " partition. The memory is in use only during a pass.",
        live=True,
    )
    remote_storage_location: str = setting(
        TextSetting(""),
        "The object store for topics with remote.storage.enable. It is s3://BUCKET/PREFIX, or the"
        " absolute path of a folder that all nodes share. Give every node the same store. The"
        " credentials and the endpoint of S3 come from the AWS_* environment variables.",
    )
    remote_cache_bytes: int = setting(
        IntegerSetting(96 * MIB, 64 * MIB, 16 * GIB),
        "The most memory for data that was read from the object store. It is in use only while"
        " somebody reads such data. Raise it if more than about 20 partitions of this node are read"
        " from the store at once.",
    )
    scrub_interval_ms: int = setting(
        IntegerSetting(86_400_000, 0, 31_536_000_000),
        "The time between rounds of scrubbing. In each round the node reads all its logs,"
        " verifies their checksums, and repairs damage from other replicas. With 0, the node does"
        " not scrub.",
        live=True,
    )
    scrub_bytes_per_second: int = setting(
        IntegerSetting(8 * MIB, 64 * KIB, 16 * GIB),
        "How fast the node reads while it scrubs. Raise it if a round takes too long, and lower"
        " it if scrubbing slows clients down.",
        live=True,
    )
    shutdown_handover_ms: int = setting(
        IntegerSetting(5_000, 0, 60_000),
        "The longest time that a stopping node spends on handing its leaderships to other nodes."
        " With 0, it hands none over, and its partitions wait for an election.",
        live=True,
    )
    leader_return_ms: int = setting(
        IntegerSetting(10_000, 0, 3_600_000),
        "How often the node checks whether it leads partitions whose preferred leader is another"
        " node that is ready. If two checks in a row find such a partition, the node hands it"
        " back. With"
        " 0, it never does.",
        live=True,
    )
    move_bytes_per_second: int = setting(
        IntegerSetting(64 * MIB, 0, 16 * GIB, unlimited=0),
        "How fast this node copies data to all new replicas together. With 0, there is no limit."
        " Lower it if moves slow clients down, and raise it if a copy cannot catch up with the"
        " producers.",
        live=True,
    )
    balance_leaders: bool = setting(
        BooleanSetting(True),
        "Whether the cluster gradually changes the preferred leaders of partitions, so that all"
        " nodes lead equally many. Turn it off to keep leaders where `streamlog partition move`"
        " put them. The value on the current metadata leader applies, so set it on all"
        " controllers.",
        live=True,
    )
    balance_replicas: bool = setting(
        BooleanSetting(False),
        "Whether the cluster gradually moves replicas, so that all nodes hold equally many."
        " `streamlog cluster rebalance` shows and makes the same moves on request. The value on"
        " the current metadata leader applies, so set it on all controllers.",
        live=True,
    )

    def __post_init__(self) -> None:
        """Validate the settings and fill in implied values. Raises StreamlogError(INVALID_CONFIG)."""
        for key, node_setting in NODE_SETTINGS.items():
            object.__setattr__(
                self, field_name_of(key), node_setting.check(getattr(self, field_name_of(key)))
            )
        for key, value in implied_security_settings(self).items():
            object.__setattr__(self, field_name_of(key), value)
        check_security(self)
        self._check_addresses()
        if self.election_timeout_ms < ELECTION_HEARTBEATS_MIN * self.heartbeat_interval_ms:
            raise invalid_value_error(
                "election.timeout.ms",
                self.election_timeout_ms,
                f"at least {ELECTION_HEARTBEATS_MIN} times heartbeat.interval.ms"
                f" ({self.heartbeat_interval_ms})",
            )

    def __getitem__(self, key: str) -> Any:
        """Return the value of the setting with this key."""
        return getattr(self, field_name_of(key))

    def _check_addresses(self) -> None:
        """Reject conflicting or unreachable addresses. Fill in unset `advertised` and `controllers`."""
        if self.peer_port and self.bind.endswith(f":{self.peer_port}"):
            raise invalid_value_error(
                "peer.port", self.peer_port, f"a port other than that of bind ({self.bind})"
            )
        for other_setting, port in (("bind", port_of(self.bind)), ("peer.port", self.peer_port)):
            if port and self.operations_bind.endswith(f":{port}"):
                raise invalid_value_error(
                    "operations.bind",
                    self.operations_bind,
                    f"a port other than that of {other_setting} ({port})",
                )
        self._check_listeners()
        if not self.advertised:
            object.__setattr__(self, "advertised", self.bind)
        if is_wildcard_address(host_of(self.advertised)):
            raise invalid_value_error(
                "advertised", self.advertised, "an address that others can reach, not a wildcard"
            )
        if not self.controllers:
            object.__setattr__(self, "controllers", ((self.node_id, self.advertised),))
        if self.bootstrap and not self.is_controller:
            controller_ids = ", ".join(str(node_id) for node_id, _ in self.controllers)
            raise invalid_value_error(
                "new.cluster",
                "true",
                f"only on a controller, and node {self.node_id} is not among the controllers {controller_ids}",
            )

    def _check_listeners(self) -> None:
        """Reject a listener whose port is taken, that clients cannot reach, or that is misnamed."""
        names_by_port = {
            port_of(self.bind): "bind",
            self.peer_port: "peer.port",
            port_of(self.operations_bind or ":0"): "operations.bind",
        }
        for listener in self.listeners:
            port = port_of(listener.bind)
            if port and port in names_by_port:
                allowed_description = f"a port other than that of {names_by_port[port]} ({port})"
                raise invalid_value_error("listeners", listener, allowed_description)
            names_by_port[port] = listener.name
            if is_wildcard_address(host_of(listener.advertised)) or not port_of(
                listener.advertised
            ):
                allowed_description = "an advertised address that clients can reach: name=protocol@host:port/host:port"
                raise invalid_value_error("listeners", listener, allowed_description)
        non_grpc_listener_names = [
            listener.name for listener in self.listeners if listener.api != GRPC
        ]
        for name in proxies_by_listener(self.proxy_protocol):
            if name not in non_grpc_listener_names:
                valid_names = ", ".join(non_grpc_listener_names) or "there is none"
                allowed_description = (
                    f"use the name of one of `listeners` that is not for gRPC ({valid_names})"
                )
                raise invalid_value_error("proxy.protocol", name, allowed_description)

    @property
    def client_listeners(self) -> tuple[ListenerConfig, ...]:
        """All listeners for clients, starting with the one that `bind` describes."""
        return (
            ListenerConfig(CLIENTS_LISTENER, self.bind_protocol, self.bind, self.advertised),
            *self.listeners,
        )

    def accepts_plain_passwords(self, listener_name: str) -> bool:
        """Return whether this listener accepts logins that send the password itself, unlike SCRAM."""
        listener = next(
            candidate for candidate in self.listeners if candidate.name == listener_name
        )
        is_allowed_on_loopback = self.loopback_passwords and is_loopback(host_of(listener.bind))
        return is_allowed_on_loopback or listener.protocol not in CLEAR_TEXT_PROTOCOLS

    @property
    def is_controller(self) -> bool:
        """Whether the node is one of the controllers."""
        return any(node_id == self.node_id for node_id, _ in self.controllers)

    @property
    def forms_cluster_alone(self) -> bool:
        """Whether the node forms a cluster on its own if its data directory is empty."""
        return self.bootstrap and len(self.controllers) == 1

    @classmethod
    def from_text(cls, values: Mapping[str, str]) -> NodeConfig:
        """Build a node's settings from {key: text}, with defaults for missing keys.

        Raises StreamlogError(INVALID_CONFIG).
        """
        values_by_key = parse_settings(values, NODE_SETTINGS, "a node")
        fields: dict[str, Any] = {field_name_of(key): value for key, value in values_by_key.items()}
        return cls(**fields)


NODE_SETTINGS: Final = settings_of(NodeConfig)
"""The settings of a node, by key."""
