from streamlog.v1 import record_pb2 as _record_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Disposition(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    DISPOSITION_UNSPECIFIED: _ClassVar[Disposition]
    DISPOSITION_ACK: _ClassVar[Disposition]
    DISPOSITION_NACK: _ClassVar[Disposition]
    DISPOSITION_REJECT: _ClassVar[Disposition]
    DISPOSITION_RELEASE: _ClassVar[Disposition]
    DISPOSITION_EXTEND: _ClassVar[Disposition]

class SettleResult(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    SETTLE_RESULT_UNSPECIFIED: _ClassVar[SettleResult]
    SETTLE_RESULT_OK: _ClassVar[SettleResult]
    SETTLE_RESULT_LEASE_ENDED: _ClassVar[SettleResult]
    SETTLE_RESULT_GONE: _ClassVar[SettleResult]
DISPOSITION_UNSPECIFIED: Disposition
DISPOSITION_ACK: Disposition
DISPOSITION_NACK: Disposition
DISPOSITION_REJECT: Disposition
DISPOSITION_RELEASE: Disposition
DISPOSITION_EXTEND: Disposition
SETTLE_RESULT_UNSPECIFIED: SettleResult
SETTLE_RESULT_OK: SettleResult
SETTLE_RESULT_LEASE_ENDED: SettleResult
SETTLE_RESULT_GONE: SettleResult

class HeaderCondition(_message.Message):
    __slots__ = ("name", "equals", "prefix", "range")
    NAME_FIELD_NUMBER: _ClassVar[int]
    EQUALS_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    RANGE_FIELD_NUMBER: _ClassVar[int]
    name: str
    equals: bytes
    prefix: bytes
    range: NumberRange
    def __init__(self, name: _Optional[str] = ..., equals: _Optional[bytes] = ..., prefix: _Optional[bytes] = ..., range: _Optional[_Union[NumberRange, _Mapping]] = ...) -> None: ...

class NumberRange(_message.Message):
    __slots__ = ("least", "most")
    LEAST_FIELD_NUMBER: _ClassVar[int]
    MOST_FIELD_NUMBER: _ClassVar[int]
    least: float
    most: float
    def __init__(self, least: _Optional[float] = ..., most: _Optional[float] = ...) -> None: ...

class RecordFilter(_message.Message):
    __slots__ = ("key_pattern", "all_of", "any_of", "none_of")
    KEY_PATTERN_FIELD_NUMBER: _ClassVar[int]
    ALL_OF_FIELD_NUMBER: _ClassVar[int]
    ANY_OF_FIELD_NUMBER: _ClassVar[int]
    NONE_OF_FIELD_NUMBER: _ClassVar[int]
    key_pattern: str
    all_of: _containers.RepeatedCompositeFieldContainer[HeaderCondition]
    any_of: _containers.RepeatedCompositeFieldContainer[HeaderCondition]
    none_of: _containers.RepeatedCompositeFieldContainer[HeaderCondition]
    def __init__(self, key_pattern: _Optional[str] = ..., all_of: _Optional[_Iterable[_Union[HeaderCondition, _Mapping]]] = ..., any_of: _Optional[_Iterable[_Union[HeaderCondition, _Mapping]]] = ..., none_of: _Optional[_Iterable[_Union[HeaderCondition, _Mapping]]] = ...) -> None: ...

class Binding(_message.Message):
    __slots__ = ("topic", "filter")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    topic: str
    filter: RecordFilter
    def __init__(self, topic: _Optional[str] = ..., filter: _Optional[_Union[RecordFilter, _Mapping]] = ...) -> None: ...

class QueueDefinition(_message.Message):
    __slots__ = ("bindings", "settings", "labels")
    class SettingsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    class LabelsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    BINDINGS_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    LABELS_FIELD_NUMBER: _ClassVar[int]
    bindings: _containers.RepeatedCompositeFieldContainer[Binding]
    settings: _containers.ScalarMap[str, str]
    labels: _containers.ScalarMap[str, str]
    def __init__(self, bindings: _Optional[_Iterable[_Union[Binding, _Mapping]]] = ..., settings: _Optional[_Mapping[str, str]] = ..., labels: _Optional[_Mapping[str, str]] = ...) -> None: ...

class QueueTotals(_message.Message):
    __slots__ = ("deliveries", "redeliveries", "acknowledged", "dead_letters", "expired", "deleted", "purged", "filtered", "redriven", "cleaned")
    DELIVERIES_FIELD_NUMBER: _ClassVar[int]
    REDELIVERIES_FIELD_NUMBER: _ClassVar[int]
    ACKNOWLEDGED_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    PURGED_FIELD_NUMBER: _ClassVar[int]
    FILTERED_FIELD_NUMBER: _ClassVar[int]
    REDRIVEN_FIELD_NUMBER: _ClassVar[int]
    CLEANED_FIELD_NUMBER: _ClassVar[int]
    deliveries: int
    redeliveries: int
    acknowledged: int
    dead_letters: int
    expired: int
    deleted: int
    purged: int
    filtered: int
    redriven: int
    cleaned: int
    def __init__(self, deliveries: _Optional[int] = ..., redeliveries: _Optional[int] = ..., acknowledged: _Optional[int] = ..., dead_letters: _Optional[int] = ..., expired: _Optional[int] = ..., deleted: _Optional[int] = ..., purged: _Optional[int] = ..., filtered: _Optional[int] = ..., redriven: _Optional[int] = ..., cleaned: _Optional[int] = ...) -> None: ...

class QueueStatus(_message.Message):
    __slots__ = ("ready", "leased", "delayed", "dead", "unread", "oldest_age_ms", "waiting_receivers", "paused", "problems", "totals", "coordinator", "backlog", "retention_used_percent", "holds_retention", "unread_is_upper_bound", "ready_is_upper_bound")
    READY_FIELD_NUMBER: _ClassVar[int]
    LEASED_FIELD_NUMBER: _ClassVar[int]
    DELAYED_FIELD_NUMBER: _ClassVar[int]
    DEAD_FIELD_NUMBER: _ClassVar[int]
    UNREAD_FIELD_NUMBER: _ClassVar[int]
    OLDEST_AGE_MS_FIELD_NUMBER: _ClassVar[int]
    WAITING_RECEIVERS_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    TOTALS_FIELD_NUMBER: _ClassVar[int]
    COORDINATOR_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_FIELD_NUMBER: _ClassVar[int]
    RETENTION_USED_PERCENT_FIELD_NUMBER: _ClassVar[int]
    HOLDS_RETENTION_FIELD_NUMBER: _ClassVar[int]
    UNREAD_IS_UPPER_BOUND_FIELD_NUMBER: _ClassVar[int]
    READY_IS_UPPER_BOUND_FIELD_NUMBER: _ClassVar[int]
    ready: int
    leased: int
    delayed: int
    dead: int
    unread: int
    oldest_age_ms: int
    waiting_receivers: int
    paused: str
    problems: _containers.RepeatedScalarFieldContainer[str]
    totals: QueueTotals
    coordinator: int
    backlog: int
    retention_used_percent: int
    holds_retention: bool
    unread_is_upper_bound: bool
    ready_is_upper_bound: bool
    def __init__(self, ready: _Optional[int] = ..., leased: _Optional[int] = ..., delayed: _Optional[int] = ..., dead: _Optional[int] = ..., unread: _Optional[int] = ..., oldest_age_ms: _Optional[int] = ..., waiting_receivers: _Optional[int] = ..., paused: _Optional[str] = ..., problems: _Optional[_Iterable[str]] = ..., totals: _Optional[_Union[QueueTotals, _Mapping]] = ..., coordinator: _Optional[int] = ..., backlog: _Optional[int] = ..., retention_used_percent: _Optional[int] = ..., holds_retention: bool = ..., unread_is_upper_bound: bool = ..., ready_is_upper_bound: bool = ...) -> None: ...

class QueueDescription(_message.Message):
    __slots__ = ("name", "definition", "status", "created_at_ms", "owner")
    NAME_FIELD_NUMBER: _ClassVar[int]
    DEFINITION_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    CREATED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    name: str
    definition: QueueDefinition
    status: QueueStatus
    created_at_ms: int
    owner: str
    def __init__(self, name: _Optional[str] = ..., definition: _Optional[_Union[QueueDefinition, _Mapping]] = ..., status: _Optional[_Union[QueueStatus, _Mapping]] = ..., created_at_ms: _Optional[int] = ..., owner: _Optional[str] = ...) -> None: ...

class CreateQueueRequest(_message.Message):
    __slots__ = ("queue", "definition", "from_end", "validate_only")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    DEFINITION_FIELD_NUMBER: _ClassVar[int]
    FROM_END_FIELD_NUMBER: _ClassVar[int]
    VALIDATE_ONLY_FIELD_NUMBER: _ClassVar[int]
    queue: str
    definition: QueueDefinition
    from_end: bool
    validate_only: bool
    def __init__(self, queue: _Optional[str] = ..., definition: _Optional[_Union[QueueDefinition, _Mapping]] = ..., from_end: bool = ..., validate_only: bool = ...) -> None: ...

class CreateQueueResponse(_message.Message):
    __slots__ = ("created",)
    CREATED_FIELD_NUMBER: _ClassVar[int]
    created: bool
    def __init__(self, created: bool = ...) -> None: ...

class AlterQueueRequest(_message.Message):
    __slots__ = ("queue", "definition", "reset_settings", "remove_labels", "from_end", "take_ownership")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    DEFINITION_FIELD_NUMBER: _ClassVar[int]
    RESET_SETTINGS_FIELD_NUMBER: _ClassVar[int]
    REMOVE_LABELS_FIELD_NUMBER: _ClassVar[int]
    FROM_END_FIELD_NUMBER: _ClassVar[int]
    TAKE_OWNERSHIP_FIELD_NUMBER: _ClassVar[int]
    queue: str
    definition: QueueDefinition
    reset_settings: _containers.RepeatedScalarFieldContainer[str]
    remove_labels: _containers.RepeatedScalarFieldContainer[str]
    from_end: bool
    take_ownership: bool
    def __init__(self, queue: _Optional[str] = ..., definition: _Optional[_Union[QueueDefinition, _Mapping]] = ..., reset_settings: _Optional[_Iterable[str]] = ..., remove_labels: _Optional[_Iterable[str]] = ..., from_end: bool = ..., take_ownership: bool = ...) -> None: ...

class AlterQueueResponse(_message.Message):
    __slots__ = ("definition",)
    DEFINITION_FIELD_NUMBER: _ClassVar[int]
    definition: QueueDefinition
    def __init__(self, definition: _Optional[_Union[QueueDefinition, _Mapping]] = ...) -> None: ...

class DeleteQueueRequest(_message.Message):
    __slots__ = ("queue",)
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    queue: str
    def __init__(self, queue: _Optional[str] = ...) -> None: ...

class DeleteQueueResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class PurgeQueueRequest(_message.Message):
    __slots__ = ("queue",)
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    queue: str
    def __init__(self, queue: _Optional[str] = ...) -> None: ...

class PurgeQueueResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class SeekQueueRequest(_message.Message):
    __slots__ = ("queue", "timestamp_ms")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    TIMESTAMP_MS_FIELD_NUMBER: _ClassVar[int]
    queue: str
    timestamp_ms: int
    def __init__(self, queue: _Optional[str] = ..., timestamp_ms: _Optional[int] = ...) -> None: ...

class SeekQueueResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class DescribeQueueRequest(_message.Message):
    __slots__ = ("queue", "with_resolved", "from_memory")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    WITH_RESOLVED_FIELD_NUMBER: _ClassVar[int]
    FROM_MEMORY_FIELD_NUMBER: _ClassVar[int]
    queue: str
    with_resolved: bool
    from_memory: bool
    def __init__(self, queue: _Optional[str] = ..., with_resolved: bool = ..., from_memory: bool = ...) -> None: ...

class DescribeQueueResponse(_message.Message):
    __slots__ = ("queue", "resolved")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    RESOLVED_FIELD_NUMBER: _ClassVar[int]
    queue: QueueDescription
    resolved: ResolvedDeadLetters
    def __init__(self, queue: _Optional[_Union[QueueDescription, _Mapping]] = ..., resolved: _Optional[_Union[ResolvedDeadLetters, _Mapping]] = ...) -> None: ...

class ListQueuesRequest(_message.Message):
    __slots__ = ("prefix",)
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    prefix: str
    def __init__(self, prefix: _Optional[str] = ...) -> None: ...

class ListQueuesResponse(_message.Message):
    __slots__ = ("queues",)
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    queues: _containers.RepeatedCompositeFieldContainer[QueueDescription]
    def __init__(self, queues: _Optional[_Iterable[_Union[QueueDescription, _Mapping]]] = ...) -> None: ...

class ReceiveRequest(_message.Message):
    __slots__ = ("queue", "max_messages", "wait_ms", "lease_ms", "several_per_key", "partitions")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    MAX_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    SEVERAL_PER_KEY_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    queue: str
    max_messages: int
    wait_ms: int
    lease_ms: int
    several_per_key: bool
    partitions: _containers.RepeatedCompositeFieldContainer[QueuePartitions]
    def __init__(self, queue: _Optional[str] = ..., max_messages: _Optional[int] = ..., wait_ms: _Optional[int] = ..., lease_ms: _Optional[int] = ..., several_per_key: bool = ..., partitions: _Optional[_Iterable[_Union[QueuePartitions, _Mapping]]] = ...) -> None: ...

class QueuePartitions(_message.Message):
    __slots__ = ("topic_id", "partitions")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partitions: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, topic_id: _Optional[int] = ..., partitions: _Optional[_Iterable[int]] = ...) -> None: ...

class QueueMessage(_message.Message):
    __slots__ = ("receipt", "topic", "partition", "offset", "timestamp_ms", "record", "deliveries", "first_delivered_at_ms", "last_delivery", "redelivered")
    RECEIPT_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    TIMESTAMP_MS_FIELD_NUMBER: _ClassVar[int]
    RECORD_FIELD_NUMBER: _ClassVar[int]
    DELIVERIES_FIELD_NUMBER: _ClassVar[int]
    FIRST_DELIVERED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    LAST_DELIVERY_FIELD_NUMBER: _ClassVar[int]
    REDELIVERED_FIELD_NUMBER: _ClassVar[int]
    receipt: bytes
    topic: str
    partition: int
    offset: int
    timestamp_ms: int
    record: _record_pb2.Record
    deliveries: int
    first_delivered_at_ms: int
    last_delivery: bool
    redelivered: bool
    def __init__(self, receipt: _Optional[bytes] = ..., topic: _Optional[str] = ..., partition: _Optional[int] = ..., offset: _Optional[int] = ..., timestamp_ms: _Optional[int] = ..., record: _Optional[_Union[_record_pb2.Record, _Mapping]] = ..., deliveries: _Optional[int] = ..., first_delivered_at_ms: _Optional[int] = ..., last_delivery: bool = ..., redelivered: bool = ...) -> None: ...

class ReceiveResponse(_message.Message):
    __slots__ = ("messages", "lease_ms", "waited_ms")
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    WAITED_MS_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedCompositeFieldContainer[QueueMessage]
    lease_ms: int
    waited_ms: int
    def __init__(self, messages: _Optional[_Iterable[_Union[QueueMessage, _Mapping]]] = ..., lease_ms: _Optional[int] = ..., waited_ms: _Optional[int] = ...) -> None: ...

class Settlement(_message.Message):
    __slots__ = ("receipts", "disposition", "duration_ms", "error")
    RECEIPTS_FIELD_NUMBER: _ClassVar[int]
    DISPOSITION_FIELD_NUMBER: _ClassVar[int]
    DURATION_MS_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    receipts: _containers.RepeatedScalarFieldContainer[bytes]
    disposition: Disposition
    duration_ms: int
    error: str
    def __init__(self, receipts: _Optional[_Iterable[bytes]] = ..., disposition: _Optional[_Union[Disposition, str]] = ..., duration_ms: _Optional[int] = ..., error: _Optional[str] = ...) -> None: ...

class SettleRequest(_message.Message):
    __slots__ = ("queue", "settlements")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    SETTLEMENTS_FIELD_NUMBER: _ClassVar[int]
    queue: str
    settlements: _containers.RepeatedCompositeFieldContainer[Settlement]
    def __init__(self, queue: _Optional[str] = ..., settlements: _Optional[_Iterable[_Union[Settlement, _Mapping]]] = ...) -> None: ...

class SettleResponse(_message.Message):
    __slots__ = ("results",)
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedScalarFieldContainer[SettleResult]
    def __init__(self, results: _Optional[_Iterable[_Union[SettleResult, str]]] = ...) -> None: ...

class ConsumeStart(_message.Message):
    __slots__ = ("queue", "lease_ms", "several_per_key", "session_leases", "previous_consumer_id", "held_receipts")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    SEVERAL_PER_KEY_FIELD_NUMBER: _ClassVar[int]
    SESSION_LEASES_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_CONSUMER_ID_FIELD_NUMBER: _ClassVar[int]
    HELD_RECEIPTS_FIELD_NUMBER: _ClassVar[int]
    queue: str
    lease_ms: int
    several_per_key: bool
    session_leases: bool
    previous_consumer_id: int
    held_receipts: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, queue: _Optional[str] = ..., lease_ms: _Optional[int] = ..., several_per_key: bool = ..., session_leases: bool = ..., previous_consumer_id: _Optional[int] = ..., held_receipts: _Optional[_Iterable[bytes]] = ...) -> None: ...

class ConsumeRequest(_message.Message):
    __slots__ = ("start", "settlements", "credit", "wait_ms", "withdraw_credit", "results_wait_ms")
    START_FIELD_NUMBER: _ClassVar[int]
    SETTLEMENTS_FIELD_NUMBER: _ClassVar[int]
    CREDIT_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    WITHDRAW_CREDIT_FIELD_NUMBER: _ClassVar[int]
    RESULTS_WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    start: ConsumeStart
    settlements: _containers.RepeatedCompositeFieldContainer[Settlement]
    credit: int
    wait_ms: int
    withdraw_credit: bool
    results_wait_ms: int
    def __init__(self, start: _Optional[_Union[ConsumeStart, _Mapping]] = ..., settlements: _Optional[_Iterable[_Union[Settlement, _Mapping]]] = ..., credit: _Optional[int] = ..., wait_ms: _Optional[int] = ..., withdraw_credit: bool = ..., results_wait_ms: _Optional[int] = ...) -> None: ...

class DeliveredMessages(_message.Message):
    __slots__ = ("topic", "partition", "offset", "records", "timestamps_ms", "receipts", "deliveries", "first_delivered_at_ms", "last_delivery", "redelivered")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    TIMESTAMPS_MS_FIELD_NUMBER: _ClassVar[int]
    RECEIPTS_FIELD_NUMBER: _ClassVar[int]
    DELIVERIES_FIELD_NUMBER: _ClassVar[int]
    FIRST_DELIVERED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    LAST_DELIVERY_FIELD_NUMBER: _ClassVar[int]
    REDELIVERED_FIELD_NUMBER: _ClassVar[int]
    topic: str
    partition: int
    offset: int
    records: _containers.RepeatedCompositeFieldContainer[_record_pb2.Record]
    timestamps_ms: _containers.RepeatedScalarFieldContainer[int]
    receipts: _containers.RepeatedScalarFieldContainer[bytes]
    deliveries: int
    first_delivered_at_ms: int
    last_delivery: bool
    redelivered: bool
    def __init__(self, topic: _Optional[str] = ..., partition: _Optional[int] = ..., offset: _Optional[int] = ..., records: _Optional[_Iterable[_Union[_record_pb2.Record, _Mapping]]] = ..., timestamps_ms: _Optional[_Iterable[int]] = ..., receipts: _Optional[_Iterable[bytes]] = ..., deliveries: _Optional[int] = ..., first_delivered_at_ms: _Optional[int] = ..., last_delivery: bool = ..., redelivered: bool = ...) -> None: ...

class ConsumeResponse(_message.Message):
    __slots__ = ("consumer_id", "results", "messages", "lease_ms", "request_number", "waited_ms", "credit_ended", "uncommitted")
    CONSUMER_ID_FIELD_NUMBER: _ClassVar[int]
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_NUMBER_FIELD_NUMBER: _ClassVar[int]
    WAITED_MS_FIELD_NUMBER: _ClassVar[int]
    CREDIT_ENDED_FIELD_NUMBER: _ClassVar[int]
    UNCOMMITTED_FIELD_NUMBER: _ClassVar[int]
    consumer_id: int
    results: _containers.RepeatedScalarFieldContainer[SettleResult]
    messages: _containers.RepeatedCompositeFieldContainer[DeliveredMessages]
    lease_ms: int
    request_number: int
    waited_ms: int
    credit_ended: bool
    uncommitted: int
    def __init__(self, consumer_id: _Optional[int] = ..., results: _Optional[_Iterable[_Union[SettleResult, str]]] = ..., messages: _Optional[_Iterable[_Union[DeliveredMessages, _Mapping]]] = ..., lease_ms: _Optional[int] = ..., request_number: _Optional[int] = ..., waited_ms: _Optional[int] = ..., credit_ended: bool = ..., uncommitted: _Optional[int] = ...) -> None: ...

class OffsetRanges(_message.Message):
    __slots__ = ("bounds",)
    BOUNDS_FIELD_NUMBER: _ClassVar[int]
    bounds: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, bounds: _Optional[_Iterable[int]] = ...) -> None: ...

class ResolvedDeadLetters(_message.Message):
    __slots__ = ("topic", "topic_id", "partitions")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    topic: str
    topic_id: int
    partitions: _containers.RepeatedCompositeFieldContainer[OffsetRanges]
    def __init__(self, topic: _Optional[str] = ..., topic_id: _Optional[int] = ..., partitions: _Optional[_Iterable[_Union[OffsetRanges, _Mapping]]] = ...) -> None: ...

class DeadLetterPlace(_message.Message):
    __slots__ = ("offset", "others_before")
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    OTHERS_BEFORE_FIELD_NUMBER: _ClassVar[int]
    offset: int
    others_before: int
    def __init__(self, offset: _Optional[int] = ..., others_before: _Optional[int] = ...) -> None: ...

class ResolveDeadLettersRequest(_message.Message):
    __slots__ = ("queue", "topic", "topic_id", "partition", "letters", "redrive")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    LETTERS_FIELD_NUMBER: _ClassVar[int]
    REDRIVE_FIELD_NUMBER: _ClassVar[int]
    queue: str
    topic: str
    topic_id: int
    partition: int
    letters: _containers.RepeatedCompositeFieldContainer[DeadLetterPlace]
    redrive: bool
    def __init__(self, queue: _Optional[str] = ..., topic: _Optional[str] = ..., topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., letters: _Optional[_Iterable[_Union[DeadLetterPlace, _Mapping]]] = ..., redrive: bool = ...) -> None: ...

class ResolveDeadLettersResponse(_message.Message):
    __slots__ = ("taken", "resolved")
    TAKEN_FIELD_NUMBER: _ClassVar[int]
    RESOLVED_FIELD_NUMBER: _ClassVar[int]
    taken: int
    resolved: int
    def __init__(self, taken: _Optional[int] = ..., resolved: _Optional[int] = ...) -> None: ...

class PeekRequest(_message.Message):
    __slots__ = ("queue", "max_messages")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    MAX_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    queue: str
    max_messages: int
    def __init__(self, queue: _Optional[str] = ..., max_messages: _Optional[int] = ...) -> None: ...

class PeekedMessage(_message.Message):
    __slots__ = ("message", "state")
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    message: QueueMessage
    state: str
    def __init__(self, message: _Optional[_Union[QueueMessage, _Mapping]] = ..., state: _Optional[str] = ...) -> None: ...

class PeekResponse(_message.Message):
    __slots__ = ("messages",)
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedCompositeFieldContainer[PeekedMessage]
    def __init__(self, messages: _Optional[_Iterable[_Union[PeekedMessage, _Mapping]]] = ...) -> None: ...
