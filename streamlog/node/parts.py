"""Creates the parts of a node and connects them.

The parts share one identity, and are created and discarded together. Each receives its dependencies
as arguments. Only this module constructs all of them.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import lru_cache, partial
from typing import Final

from replication.cluster_clock import ClusterClock
from replication.multiraft.host import MultiRaft
from replication.multiraft.settings import ReplicationSettings
from replication.ports import Ports, Service
from replication.transport.identity import NodeIdentity as TransportIdentity
from replication.types import GroupCreation, NodeId
from streamlog.access.access import Access
from streamlog.access.ports import AccessPorts
from streamlog.backup.erasures import ErasureCoordinators
from streamlog.cluster.cluster import Cluster
from streamlog.cluster.discovery import MembershipClaimQueue
from streamlog.cluster.metadata_replica import METADATA_GROUP_KIND as METADATA_KIND
from streamlog.cluster.problems import NodeProblems, report_clock_problems
from streamlog.cluster.view import ClusterView
from streamlog.groups.groups import GroupCoordinators
from streamlog.messaging.core import MessagingCore
from streamlog.messaging.messaging import MessagingRuntime
from streamlog.model.internal_topics import is_internal
from streamlog.model.object_store import ObjectStore
from streamlog.model.settings.live import LiveSettings
from streamlog.model.settings.node import NodeConfig
from streamlog.model.settings.topic import SECOND_MS, UNLIMITED, TopicConfig
from streamlog.partitions.counters import TrafficCounters
from streamlog.partitions.data_plane import DataPlane
from streamlog.protocols.native.api import NativeApi
from streamlog.queues.queues import QueueSubsystem
from streamlog.registry.coordinator import Registry
from streamlog.storage.disk_space import DiskSpace
from streamlog.storage.entry_codec import BatchEntryCodec
from streamlog.storage.identity import DataDirectoryIdentity
from streamlog.storage.segments.segment_resources import SegmentResources, SegmentSettings
from streamlog.storage.store import NodeStore
from streamlog.storage.store_settings import StoreSettings
from streamlog.storage.tier.cache import RemoteCache
from streamlog.storage.tier.folder import TierStore
from streamlog.transactions.transactions import TransactionCoordinators

INTERNAL_TAIL_BYTES: Final = 4 << 20
"""How many of the newest bytes of an internal topic's partition are cached in memory.

It is small, because nobody reads such a log from far behind. That leaves the memory to other logs.
"""
SEGMENT_SETTINGS_CACHE_SIZE: Final = 1_000
"""How many distinct `SegmentSettings` are cached, so that an append need not build them."""


@dataclass(frozen=True, slots=True)
class NodeParts:
    """The subsystems of a node, such as storage, Raft, consumer groups and queues.

    The fields are in layer order: each subsystem uses only the subsystems listed before it.
    """

    clock: ClusterClock
    """The clock that all other parts use."""
    store: NodeStore
    raft: MultiRaft
    cluster: Cluster
    consumer_groups: GroupCoordinators
    access: Access
    data: DataPlane
    queues: QueueSubsystem
    messaging: MessagingRuntime
    registry: Registry
    transactions: TransactionCoordinators
    erasures: ErasureCoordinators
    native: NativeApi

    def services(self) -> Sequence[Service]:
        """Return the gRPC services for other nodes and clients, except for Raft's own services."""
        return [*self.cluster.services(), *self.native.services, self.messaging.core.service()]

    @classmethod
    def create(
        cls,
        settings: LiveSettings,
        ports: Ports,
        identity: DataDirectoryIdentity,
        *,
        access_ports: AccessPorts,
        object_store: ObjectStore | None,
        replication_settings: ReplicationSettings,
        store_settings: StoreSettings,
        boot_id: int,
        counters: TrafficCounters,
        problems: NodeProblems,
        space: DiskSpace,
        on_joined: Callable[[int], None],
        on_failure: Callable[[Exception], None],
    ) -> NodeParts:
        """Create the node's subsystems and connect them to each other, without starting them.

        Args:
            settings: The node's settings.
            ports: The clock, disk, network, randomness and worker.
            identity: The identity of the data directory.
            access_ports: The I/O that access control needs, such as the audit file.
            object_store: The store of tiered topics, if the node has one.
            replication_settings: The settings of the Raft groups.
            store_settings: The settings of the logs on disk.
            boot_id: 64 random bits that change at each start of the process.
            counters: The traffic counters, which the data plane and the protocols update.
            problems: Where the subsystems report problems to operators.
            space: Tracks the free space on the disk of `ports`.
            on_joined: Called with the cluster's id before the node stores any of the cluster's data.
            on_failure: Called with an error that stops the node. Only the first error counts.
        """
        config = settings.current
        clock = ClusterClock(
            ports.clock, config.clock_offset_max_ms, partial(report_clock_problems, problems)
        )

        def update_clock_offset_limit(new_config: NodeConfig) -> None:
            clock.offset_max_ms = new_config.clock_offset_max_ms

        settings.on_change(update_clock_offset_limit)
        codec = BatchEntryCodec()
        view = ClusterView(config)

        # A snapshot frees whole segments, so they must not be larger than what it covers.
        metadata_segment_settings = SegmentSettings(segment_bytes=config.snapshot_bytes)
        default_topic_config = TopicConfig()

        @lru_cache(maxsize=SEGMENT_SETTINGS_CACHE_SIZE)
        def segment_settings(
            segment_bytes: int, segment_ms: int, tail_bytes: int | None
        ) -> SegmentSettings:
            return SegmentSettings(segment_bytes, segment_ms, tail_bytes=tail_bytes)

        def segment_settings_of(creation: GroupCreation) -> SegmentSettings:
            if creation.kind == METADATA_KIND:
                return metadata_segment_settings
            topic = view.topic_by_id(creation.topic_id)
            settings = default_topic_config if topic is None else topic.config
            segment_age_max_ms = settings.segment_ms
            # Only a closed segment starts a compaction.
            if settings.max_compaction_lag_ms != UNLIMITED and settings.is_compacted:
                segment_age_max_ms = min(
                    segment_age_max_ms, max(settings.max_compaction_lag_ms, SECOND_MS)
                )
            tail_bytes = INTERNAL_TAIL_BYTES if topic and is_internal(topic.name) else None
            return segment_settings(settings.segment_bytes, segment_age_max_ms, tail_bytes)

        tier_store = TierStore(object_store, identity.cluster_id, clock, ports.worker)
        remote_cache = RemoteCache(tier_store, config.remote_cache_bytes)
        segment_resources = SegmentResources.create(
            ports.disk,
            clock,
            open_files_max=config.open_files,
            worker=ports.worker,
            remote=remote_cache,
        )
        store = NodeStore(
            ports.disk,
            clock,
            identity,
            codec=codec,
            settings=store_settings,
            resources=segment_resources,
            segment_settings_of=segment_settings_of,
            space=space,
        )
        settings.on_change(
            lambda new_config: space.set_reserve_bytes(new_config.disk_reserve_bytes)
        )
        membership_claims = MembershipClaimQueue()
        raft = MultiRaft(
            TransportIdentity(
                node_id=identity.node_id,
                directory_id=identity.directory_id,
                cluster_id=identity.cluster_id,
                boot_id=boot_id,
            ),
            store,
            codec,
            ports.network,
            clock,
            ports.random,
            view.addresses,
            replication_settings,
            copy_bytes_per_second=lambda: settings.current.move_bytes_per_second,
            may_report=view.allows_controller_reports,
            configured_controllers=[NodeId(node_id) for node_id, _ in config.controllers],
            deleted_groups=view.deleted_groups,
            on_failed=on_failure,
            on_claimed=membership_claims.add,
        )
        cluster = Cluster(
            settings=settings,
            identity=identity,
            view=view,
            group_host=raft,
            codec=codec,
            disk=ports.disk,
            network=ports.network,
            clock=clock,
            random=ports.random,
            damage=segment_resources.damage,
            claims=membership_claims,
            problems=problems,
            boot_id=boot_id,
            worker=ports.worker,
            on_joined=on_joined,
            on_failure=on_failure,
        )
        consumer_groups = GroupCoordinators(settings, cluster, raft, codec, clock)
        access = Access(
            settings, cluster, clock, ports.random, ports.worker, access_ports, on_failure
        )
        data_plane = DataPlane(
            settings,
            ports,
            clock,
            cluster,
            raft,
            counters,
            segment_resources.logs_to_clean,
            remote_cache,
        )
        queues = QueueSubsystem(settings, ports, clock, cluster, raft, codec, data_plane)
        transactions = TransactionCoordinators(
            settings, cluster, raft, codec, clock, data_plane, consumer_groups
        )
        lower_layers = cluster, raft, codec, data_plane, queues, transactions
        messaging_runtime = MessagingRuntime(
            MessagingCore(settings, ports, clock, *lower_layers, access, store.space)
        )
        registry = Registry(settings, cluster, raft, codec, clock, ports.worker)
        erasures = ErasureCoordinators(settings, cluster, raft, codec, clock)
        native_api = NativeApi(
            settings,
            ports,
            clock,
            store=store,
            raft=raft,
            cluster=cluster,
            data=data_plane,
            consumer_groups=consumer_groups,
            queues=queues,
            registry=registry,
            transactions=transactions,
            erasures=erasures,
            messaging=messaging_runtime,
            login=access.logins.serve,
            problems=problems,
        )
        return cls(
            clock,
            store,
            raft,
            cluster,
            consumer_groups,
            access,
            data_plane,
            queues,
            messaging_runtime,
            registry,
            transactions,
            erasures,
            native_api,
        )
