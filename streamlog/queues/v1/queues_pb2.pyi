from streamlog.queues.v1 import owner_pb2 as _owner_pb2
from streamlog.v1 import queue_service_pb2 as _queue_service_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Messages(_message.Message):
    __slots__ = ("id", "topic_id", "partition", "offset", "size_bytes", "key_hash", "priority", "timestamp_ms", "expires_at_ms", "run")
    ID_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    KEY_HASH_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    TIMESTAMP_MS_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    RUN_FIELD_NUMBER: _ClassVar[int]
    id: _containers.RepeatedScalarFieldContainer[int]
    topic_id: _containers.RepeatedScalarFieldContainer[int]
    partition: _containers.RepeatedScalarFieldContainer[int]
    offset: _containers.RepeatedScalarFieldContainer[int]
    size_bytes: _containers.RepeatedScalarFieldContainer[int]
    key_hash: _containers.RepeatedScalarFieldContainer[int]
    priority: _containers.RepeatedScalarFieldContainer[int]
    timestamp_ms: _containers.RepeatedScalarFieldContainer[int]
    expires_at_ms: _containers.RepeatedScalarFieldContainer[int]
    run: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, id: _Optional[_Iterable[int]] = ..., topic_id: _Optional[_Iterable[int]] = ..., partition: _Optional[_Iterable[int]] = ..., offset: _Optional[_Iterable[int]] = ..., size_bytes: _Optional[_Iterable[int]] = ..., key_hash: _Optional[_Iterable[int]] = ..., priority: _Optional[_Iterable[int]] = ..., timestamp_ms: _Optional[_Iterable[int]] = ..., expires_at_ms: _Optional[_Iterable[int]] = ..., run: _Optional[_Iterable[int]] = ...) -> None: ...

class Deliveries(_message.Message):
    __slots__ = ("id", "phase", "attempts", "lease", "first_at_ms", "until_ms", "duration_ms", "error", "holder")
    ID_FIELD_NUMBER: _ClassVar[int]
    PHASE_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    LEASE_FIELD_NUMBER: _ClassVar[int]
    FIRST_AT_MS_FIELD_NUMBER: _ClassVar[int]
    UNTIL_MS_FIELD_NUMBER: _ClassVar[int]
    DURATION_MS_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    HOLDER_FIELD_NUMBER: _ClassVar[int]
    id: _containers.RepeatedScalarFieldContainer[int]
    phase: _containers.RepeatedScalarFieldContainer[int]
    attempts: _containers.RepeatedScalarFieldContainer[int]
    lease: _containers.RepeatedScalarFieldContainer[int]
    first_at_ms: _containers.RepeatedScalarFieldContainer[int]
    until_ms: _containers.RepeatedScalarFieldContainer[int]
    duration_ms: _containers.RepeatedScalarFieldContainer[int]
    error: _containers.RepeatedScalarFieldContainer[str]
    holder: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, id: _Optional[_Iterable[int]] = ..., phase: _Optional[_Iterable[int]] = ..., attempts: _Optional[_Iterable[int]] = ..., lease: _Optional[_Iterable[int]] = ..., first_at_ms: _Optional[_Iterable[int]] = ..., until_ms: _Optional[_Iterable[int]] = ..., duration_ms: _Optional[_Iterable[int]] = ..., error: _Optional[_Iterable[str]] = ..., holder: _Optional[_Iterable[int]] = ...) -> None: ...

class Holder(_message.Message):
    __slots__ = ("id", "name", "seen_at_ms", "active_at_ms", "deleted")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    SEEN_AT_MS_FIELD_NUMBER: _ClassVar[int]
    ACTIVE_AT_MS_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    id: int
    name: bytes
    seen_at_ms: int
    active_at_ms: int
    deleted: bool
    def __init__(self, id: _Optional[int] = ..., name: _Optional[bytes] = ..., seen_at_ms: _Optional[int] = ..., active_at_ms: _Optional[int] = ..., deleted: bool = ...) -> None: ...

class Staged(_message.Message):
    __slots__ = ("transactional_id", "serial", "bounds")
    TRANSACTIONAL_ID_FIELD_NUMBER: _ClassVar[int]
    SERIAL_FIELD_NUMBER: _ClassVar[int]
    BOUNDS_FIELD_NUMBER: _ClassVar[int]
    transactional_id: str
    serial: int
    bounds: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, transactional_id: _Optional[str] = ..., serial: _Optional[int] = ..., bounds: _Optional[_Iterable[int]] = ...) -> None: ...

class StreamId(_message.Message):
    __slots__ = ("time_ms", "offset")
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    time_ms: int
    offset: int
    def __init__(self, time_ms: _Optional[int] = ..., offset: _Optional[int] = ...) -> None: ...

class StreamGroup(_message.Message):
    __slots__ = ("topic_id", "name", "created_by", "after", "last_delivered", "answered_calls", "answers")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    CREATED_BY_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    LAST_DELIVERED_FIELD_NUMBER: _ClassVar[int]
    ANSWERED_CALLS_FIELD_NUMBER: _ClassVar[int]
    ANSWERS_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    name: bytes
    created_by: int
    after: StreamId
    last_delivered: StreamId
    answered_calls: _containers.RepeatedScalarFieldContainer[int]
    answers: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, topic_id: _Optional[int] = ..., name: _Optional[bytes] = ..., created_by: _Optional[int] = ..., after: _Optional[_Union[StreamId, _Mapping]] = ..., last_delivered: _Optional[_Union[StreamId, _Mapping]] = ..., answered_calls: _Optional[_Iterable[int]] = ..., answers: _Optional[_Iterable[int]] = ...) -> None: ...

class Cursor(_message.Message):
    __slots__ = ("topic_id", "partition", "offsets", "postponed")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSETS_FIELD_NUMBER: _ClassVar[int]
    POSTPONED_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partition: int
    offsets: _containers.RepeatedScalarFieldContainer[int]
    postponed: _containers.RepeatedCompositeFieldContainer[Postponed]
    def __init__(self, topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., offsets: _Optional[_Iterable[int]] = ..., postponed: _Optional[_Iterable[_Union[Postponed, _Mapping]]] = ...) -> None: ...

class Postponed(_message.Message):
    __slots__ = ("key_hash", "priority", "start", "end", "messages", "timestamp_ms")
    KEY_HASH_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    TIMESTAMP_MS_FIELD_NUMBER: _ClassVar[int]
    key_hash: int
    priority: int
    start: int
    end: int
    messages: int
    timestamp_ms: int
    def __init__(self, key_hash: _Optional[int] = ..., priority: _Optional[int] = ..., start: _Optional[int] = ..., end: _Optional[int] = ..., messages: _Optional[int] = ..., timestamp_ms: _Optional[int] = ...) -> None: ...

class Resolved(_message.Message):
    __slots__ = ("topic_id", "partition", "bounds", "recovery_epoch")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    BOUNDS_FIELD_NUMBER: _ClassVar[int]
    RECOVERY_EPOCH_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partition: int
    bounds: _containers.RepeatedScalarFieldContainer[int]
    recovery_epoch: int
    def __init__(self, topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., bounds: _Optional[_Iterable[int]] = ..., recovery_epoch: _Optional[int] = ...) -> None: ...

class Outbox(_message.Message):
    __slots__ = ("topic_id", "partition", "producer_id", "epoch")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partition: int
    producer_id: int
    epoch: int
    def __init__(self, topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., producer_id: _Optional[int] = ..., epoch: _Optional[int] = ...) -> None: ...

class ReservedOffsets(_message.Message):
    __slots__ = ("topic_id", "partition", "offset", "length", "first_id")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    LENGTH_FIELD_NUMBER: _ClassVar[int]
    FIRST_ID_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partition: int
    offset: int
    length: int
    first_id: int
    def __init__(self, topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., offset: _Optional[int] = ..., length: _Optional[int] = ..., first_id: _Optional[int] = ...) -> None: ...

class Reservation(_message.Message):
    __slots__ = ("offsets", "consumers", "duration_ms", "until_ms", "ids_end")
    OFFSETS_FIELD_NUMBER: _ClassVar[int]
    CONSUMERS_FIELD_NUMBER: _ClassVar[int]
    DURATION_MS_FIELD_NUMBER: _ClassVar[int]
    UNTIL_MS_FIELD_NUMBER: _ClassVar[int]
    IDS_END_FIELD_NUMBER: _ClassVar[int]
    offsets: _containers.RepeatedCompositeFieldContainer[ReservedOffsets]
    consumers: _containers.RepeatedScalarFieldContainer[int]
    duration_ms: int
    until_ms: int
    ids_end: int
    def __init__(self, offsets: _Optional[_Iterable[_Union[ReservedOffsets, _Mapping]]] = ..., consumers: _Optional[_Iterable[int]] = ..., duration_ms: _Optional[int] = ..., until_ms: _Optional[int] = ..., ids_end: _Optional[int] = ...) -> None: ...

class Recipients(_message.Message):
    __slots__ = ("members",)
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    members: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, members: _Optional[_Iterable[int]] = ...) -> None: ...

class QueueHead(_message.Message):
    __slots__ = ("name", "queue_id", "revision", "created_at_ms", "next_message_id", "totals", "outbox", "recovery_epochs", "passed_over", "reservation", "unseen", "group", "session_bytes", "session_user", "recipients")
    class RecoveryEpochsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    class PassedOverEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    class UnseenEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: bool
        def __init__(self, key: _Optional[str] = ..., value: bool = ...) -> None: ...
    NAME_FIELD_NUMBER: _ClassVar[int]
    QUEUE_ID_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    CREATED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    NEXT_MESSAGE_ID_FIELD_NUMBER: _ClassVar[int]
    TOTALS_FIELD_NUMBER: _ClassVar[int]
    OUTBOX_FIELD_NUMBER: _ClassVar[int]
    RECOVERY_EPOCHS_FIELD_NUMBER: _ClassVar[int]
    PASSED_OVER_FIELD_NUMBER: _ClassVar[int]
    RESERVATION_FIELD_NUMBER: _ClassVar[int]
    UNSEEN_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    SESSION_BYTES_FIELD_NUMBER: _ClassVar[int]
    SESSION_USER_FIELD_NUMBER: _ClassVar[int]
    RECIPIENTS_FIELD_NUMBER: _ClassVar[int]
    name: str
    queue_id: int
    revision: int
    created_at_ms: int
    next_message_id: int
    totals: _queue_service_pb2.QueueTotals
    outbox: Outbox
    recovery_epochs: _containers.ScalarMap[str, int]
    passed_over: _containers.ScalarMap[str, int]
    reservation: Reservation
    unseen: _containers.ScalarMap[str, bool]
    group: StreamGroup
    session_bytes: int
    session_user: str
    recipients: Recipients
    def __init__(self, name: _Optional[str] = ..., queue_id: _Optional[int] = ..., revision: _Optional[int] = ..., created_at_ms: _Optional[int] = ..., next_message_id: _Optional[int] = ..., totals: _Optional[_Union[_queue_service_pb2.QueueTotals, _Mapping]] = ..., outbox: _Optional[_Union[Outbox, _Mapping]] = ..., recovery_epochs: _Optional[_Mapping[str, int]] = ..., passed_over: _Optional[_Mapping[str, int]] = ..., reservation: _Optional[_Union[Reservation, _Mapping]] = ..., unseen: _Optional[_Mapping[str, bool]] = ..., group: _Optional[_Union[StreamGroup, _Mapping]] = ..., session_bytes: _Optional[int] = ..., session_user: _Optional[str] = ..., recipients: _Optional[_Union[Recipients, _Mapping]] = ...) -> None: ...

class QueueChange(_message.Message):
    __slots__ = ("head", "definition", "cursors", "opened", "deliveries", "closed", "deleted", "resolved", "owner", "holders", "session_locks", "session_states", "staged")
    class SessionLocksEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    class SessionStatesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: bytes
        def __init__(self, key: _Optional[str] = ..., value: _Optional[bytes] = ...) -> None: ...
    class StagedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: bytes
        def __init__(self, key: _Optional[int] = ..., value: _Optional[bytes] = ...) -> None: ...
    HEAD_FIELD_NUMBER: _ClassVar[int]
    DEFINITION_FIELD_NUMBER: _ClassVar[int]
    CURSORS_FIELD_NUMBER: _ClassVar[int]
    OPENED_FIELD_NUMBER: _ClassVar[int]
    DELIVERIES_FIELD_NUMBER: _ClassVar[int]
    CLOSED_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    RESOLVED_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    HOLDERS_FIELD_NUMBER: _ClassVar[int]
    SESSION_LOCKS_FIELD_NUMBER: _ClassVar[int]
    SESSION_STATES_FIELD_NUMBER: _ClassVar[int]
    STAGED_FIELD_NUMBER: _ClassVar[int]
    head: QueueHead
    definition: _queue_service_pb2.QueueDefinition
    cursors: _containers.RepeatedCompositeFieldContainer[Cursor]
    opened: Messages
    deliveries: Deliveries
    closed: _containers.RepeatedScalarFieldContainer[int]
    deleted: bool
    resolved: _containers.RepeatedCompositeFieldContainer[Resolved]
    owner: _owner_pb2.Owner
    holders: _containers.RepeatedCompositeFieldContainer[Holder]
    session_locks: _containers.ScalarMap[str, int]
    session_states: _containers.ScalarMap[str, bytes]
    staged: _containers.ScalarMap[int, bytes]
    def __init__(self, head: _Optional[_Union[QueueHead, _Mapping]] = ..., definition: _Optional[_Union[_queue_service_pb2.QueueDefinition, _Mapping]] = ..., cursors: _Optional[_Iterable[_Union[Cursor, _Mapping]]] = ..., opened: _Optional[_Union[Messages, _Mapping]] = ..., deliveries: _Optional[_Union[Deliveries, _Mapping]] = ..., closed: _Optional[_Iterable[int]] = ..., deleted: bool = ..., resolved: _Optional[_Iterable[_Union[Resolved, _Mapping]]] = ..., owner: _Optional[_Union[_owner_pb2.Owner, _Mapping]] = ..., holders: _Optional[_Iterable[_Union[Holder, _Mapping]]] = ..., session_locks: _Optional[_Mapping[str, int]] = ..., session_states: _Optional[_Mapping[str, bytes]] = ..., staged: _Optional[_Mapping[int, bytes]] = ...) -> None: ...

class QueuesSnapshot(_message.Message):
    __slots__ = ("queues",)
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    queues: _containers.RepeatedCompositeFieldContainer[QueueChange]
    def __init__(self, queues: _Optional[_Iterable[_Union[QueueChange, _Mapping]]] = ...) -> None: ...
