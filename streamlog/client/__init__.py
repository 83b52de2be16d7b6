"""The asyncio client for streamlog: producers, consumers, tables, queues and administration.

Start with `Client`, which creates the other objects and shares its connections with them.
`streamlog.client.sync` has blocking classes with the same names, for scripts and threads.

An argument whose name ends in `_ms` takes milliseconds. If it is a duration, it also takes a
timedelta. Failures in the cluster or the network raise a subclass of `ClientError`. An invalid
argument raises TypeError or ValueError.

The source is organized as follows:

- `client` has `Client`. `records`, `errors` and `security` have the values that all parts share.
- The packages `produce`, `consume`, `groups`, `transactions`, `tables`, `queues` and `schemas` implement
  those features. `operate` has `Admin`, and `open_transactions` lets it see its own client's transactions.
- `connections` reaches the cluster, through the interfaces in `transport`.
- `reading`, `scan` and `splits` read fixed ranges of records. `arrow` converts them to Apache Arrow, and
  `spark` with `micro_batches` passes them to Apache Spark.
- `sync` is built from `blocking_wrappers`, `blocking_docs`, `shared_loop` and `handler_threads`.
- `arguments` and `loop_guard` detect wrong use. `callbacks` and `tasks` contain the failures of the
  application's functions and of background tasks. `signals` and `unclosed` handle a program's end.
- `log`, `tracing` and `tracing_option` report what the client does. `compiled` and `extras` load optional
  code.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Final

from streamlog.client import compiled as compiled  # Programs use it as an attribute.

if TYPE_CHECKING:
    from streamlog.client.client import Client
    from streamlog.client.connections.cluster_metadata import CallPolicy
    from streamlog.client.connections.offset_lookup import OffsetAtTime
    from streamlog.client.consume.consumer import Consumer
    from streamlog.client.consume.starting import PositionReset
    from streamlog.client.errors import (
        AuthenticationFailed,
        BufferFull,
        ClientClosed,
        ClientError,
        CommitRefused,
        ConditionFailed,
        ConnectionLost,
        DataCorrupt,
        DeliveryTimedOut,
        FinalError,
        GroupInUse,
        GroupUnknown,
        MembershipRefused,
        NotLeader,
        NotReady,
        OffsetOutOfRange,
        PermissionDenied,
        PositionUnknown,
        ProducerFenced,
        QueueExists,
        QueueUnknown,
        RecordRejected,
        RecordsLost,
        RecordUndecodable,
        RequestFailed,
        SchemaMismatch,
        SchemaRejected,
        SchemaUnknown,
        SequenceBroken,
        TableFull,
        TimeLimitExceeded,
        TlsFailed,
        TopicExists,
        TopicNotLoaded,
        TopicUnknown,
        TransactionAborted,
        TransactionOutcomeUnknown,
        VersionNotSupported,
        WrongUse,
    )
    from streamlog.client.groups.options import MembershipView, OffsetAndMetadata
    from streamlog.client.groups.worker import Worker
    from streamlog.client.operate.access import AccessChange, Identity, NewApiKey
    from streamlog.client.operate.admin import (
        Admin,
        ClusterDescription,
        ConfigValue,
        DamagedRange,
        NodeDamage,
        NodeDescription,
        NodeProblem,
        NodeReplicas,
        PartitionDescription,
        Recovery,
        RecoveryMember,
        RecoveryNode,
        ReplicaCleaning,
        ReplicaDescription,
        ReplicaTier,
        ReplicaTransactions,
        TopicDescription,
        TopicListing,
    )
    from streamlog.client.operate.erasure_report import ErasureReport, NodeErasure, ReplicaErasure
    from streamlog.client.operate.group_views import (
        CommittedOffset,
        GroupDescription,
        GroupFinding,
        GroupListing,
        GroupMember,
        GroupPartitionLag,
        GroupPhase,
        GroupRebalance,
        HeldRecords,
        MemberPhase,
    )
    from streamlog.client.operate.messaging_views import (
        ClusterListing,
        Exchange,
        MessagingBinding,
        MessagingConnection,
        MessagingConsumer,
        MessagingQueue,
        MessagingUsage,
        TakenMessage,
        VirtualHost,
    )
    from streamlog.client.operate.metric_history import Series, TopicRates
    from streamlog.client.operate.mqtt_views import (
        MqttBinding,
        MqttSession,
        MqttUsage,
        RetainedMessage,
    )
    from streamlog.client.operate.operations import (
        NodeCondition,
        PartitionAssignment,
        PartitionMove,
        ReplicaCopy,
    )
    from streamlog.client.operate.schemas import (
        RegisteredSchema,
        SchemaDefinition,
        SchemaReference,
        SubjectConfig,
        SubjectVersion,
    )
    from streamlog.client.operate.transactions import (
        TransactionAbort,
        TransactionDescription,
        TransactionListing,
        TransactionMember,
    )
    from streamlog.client.produce.partition_queue import RecordMetadata
    from streamlog.client.produce.producer import Producer
    from streamlog.client.queues.admin import QueueDescription, QueueTotals
    from streamlog.client.queues.bindings import Binding, HeaderCondition
    from streamlog.client.queues.dead_letter import DeadLetter, DeadLetterFilter
    from streamlog.client.queues.message import Message
    from streamlog.client.queues.peek import PeekedMessage
    from streamlog.client.queues.queue import Queue
    from streamlog.client.queues.schedule import ScheduledMessage, SchedulePage
    from streamlog.client.reading import Reading, ReadingProgress
    from streamlog.client.records import ConsumerBatch, ConsumerRecord, TopicPartition
    from streamlog.client.schemas.deserializer import SchemaDeserializer
    from streamlog.client.schemas.serializer import SchemaSerializer
    from streamlog.client.security import Security
    from streamlog.client.splits import Split
    from streamlog.client.tables.table import Table
    from streamlog.client.tables.watch import TableChange, TableWatch
    from streamlog.client.transactions.pipeline import Pipeline
    from streamlog.client.transactions.transaction import Transaction
    from streamlog.model.access.entries import (
        AccessDecision,
        Acl,
        ApiKey,
        Operation,
        Quota,
        ResourceType,
        RoleMember,
        User,
    )
    from streamlog.model.node_security import NodeSecurity

__all__ = [
    "AccessChange",
    "AccessDecision",
    "Acl",
    "Admin",
    "ApiKey",
    "AuthenticationFailed",
    "Binding",
    "BufferFull",
    "CallPolicy",
    "Client",
    "ClientClosed",
    "ClientError",
    "ClusterDescription",
    "ClusterListing",
    "CommitRefused",
    "CommittedOffset",
    "ConditionFailed",
    "ConfigValue",
    "ConnectionLost",
    "Consumer",
    "ConsumerBatch",
    "ConsumerRecord",
    "DamagedRange",
    "DataCorrupt",
    "DeadLetter",
    "DeadLetterFilter",
    "DeliveryTimedOut",
    "ErasureReport",
    "Exchange",
    "FinalError",
    "GroupDescription",
    "GroupFinding",
    "GroupInUse",
    "GroupListing",
    "GroupMember",
    "GroupPartitionLag",
    "GroupPhase",
    "GroupRebalance",
    "GroupUnknown",
    "HeaderCondition",
    "HeldRecords",
    "Identity",
    "MemberPhase",
    "MembershipRefused",
    "MembershipView",
    "Message",
    "MessagingBinding",
    "MessagingConnection",
    "MessagingConsumer",
    "MessagingQueue",
    "MessagingUsage",
    "MqttBinding",
    "MqttSession",
    "MqttUsage",
    "NewApiKey",
    "NodeCondition",
    "NodeDamage",
    "NodeDescription",
    "NodeErasure",
    "NodeProblem",
    "NodeReplicas",
    "NodeSecurity",
    "NotLeader",
    "NotReady",
    "OffsetAndMetadata",
    "OffsetAtTime",
    "OffsetOutOfRange",
    "Operation",
    "PartitionAssignment",
    "PartitionDescription",
    "PartitionMove",
    "PeekedMessage",
    "PermissionDenied",
    "Pipeline",
    "PositionReset",
    "PositionUnknown",
    "Producer",
    "ProducerFenced",
    "Queue",
    "QueueDescription",
    "QueueExists",
    "QueueTotals",
    "QueueUnknown",
    "Quota",
    "Reading",
    "ReadingProgress",
    "RecordMetadata",
    "RecordRejected",
    "RecordUndecodable",
    "RecordsLost",
    "Recovery",
    "RecoveryMember",
    "RecoveryNode",
    "RegisteredSchema",
    "ReplicaCleaning",
    "ReplicaCopy",
    "ReplicaDescription",
    "ReplicaErasure",
    "ReplicaTier",
    "ReplicaTransactions",
    "RequestFailed",
    "ResourceType",
    "RetainedMessage",
    "RoleMember",
    "SchedulePage",
    "ScheduledMessage",
    "SchemaDefinition",
    "SchemaDeserializer",
    "SchemaMismatch",
    "SchemaReference",
    "SchemaRejected",
    "SchemaSerializer",
    "SchemaUnknown",
    "Security",
    "SequenceBroken",
    "Series",
    "Split",
    "SubjectConfig",
    "SubjectVersion",
    "Table",
    "TableChange",
    "TableFull",
    "TableWatch",
    "TakenMessage",
    "TimeLimitExceeded",
    "TlsFailed",
    "TopicDescription",
    "TopicExists",
    "TopicListing",
    "TopicNotLoaded",
    "TopicPartition",
    "TopicRates",
    "TopicUnknown",
    "Transaction",
    "TransactionAbort",
    "TransactionAborted",
    "TransactionDescription",
    "TransactionListing",
    "TransactionMember",
    "TransactionOutcomeUnknown",
    "User",
    "VersionNotSupported",
    "VirtualHost",
    "Worker",
    "WrongUse",
]

_LAZY_MODULES: Final = (
    ".errors",
    ".records",
    ".security",
    ".connections.cluster_metadata",
    ".connections.offset_lookup",
    ".produce.partition_queue",
    ".produce.producer",
    ".consume.starting",
    ".groups.options",
    ".consume.consumer",
    "..model.access.entries",
    ".queues.queue",
    ".groups.worker",
    ".operate.access",
    ".operate.admin",
    ".operate.erasure_report",
    ".operate.group_views",
    ".operate.messaging_views",
    ".operate.mqtt_views",
    ".operate.metric_history",
    ".operate.operations",
    ".operate.schemas",
    ".operate.transactions",
    ".queues.bindings",
    ".queues.admin",
    ".queues.peek",
    ".queues.dead_letter",
    ".queues.schedule",
    ".splits",
    ".reading",
    ".tables.watch",
    ".tables.table",
    ".transactions.transaction",
    ".transactions.pipeline",
    ".client",
    ".schemas.serializer",
    ".schemas.deserializer",
)
"""The modules in which the package searches for a public name when that name is first used.

They are imported in this order, until one of them has the name.
"""
_LAZY_IMPORT_SHORTCUTS: Final = {"Admin": (".operate.admin",)}
"""Maps a public name directly to its module, so that the search through `_LAZY_MODULES` is skipped.

Most commands need only `Admin`, and should start fast.
"""

if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        if name in __all__:
            for module in _LAZY_IMPORT_SHORTCUTS.get(name, _LAZY_MODULES):
                attribute = getattr(import_module(module, __name__), name, None)
                # A module may also have imported another class of this name, such as `Message`.
                if getattr(attribute, "__module__", "").startswith("streamlog."):
                    return globals().setdefault(name, attribute)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})
