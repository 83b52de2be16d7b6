from streamlog.queues.v1 import queues_pb2 as _queues_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Phase(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    PHASE_UNSPECIFIED: _ClassVar[Phase]
    PHASE_EMPTY: _ClassVar[Phase]
    PHASE_OPEN: _ClassVar[Phase]
    PHASE_COMMITTING: _ClassVar[Phase]
    PHASE_ABORTING: _ClassVar[Phase]
    PHASE_COMMITTED: _ClassVar[Phase]
    PHASE_ABORTED: _ClassVar[Phase]
PHASE_UNSPECIFIED: Phase
PHASE_EMPTY: Phase
PHASE_OPEN: Phase
PHASE_COMMITTING: Phase
PHASE_ABORTING: Phase
PHASE_COMMITTED: Phase
PHASE_ABORTED: Phase

class Producer(_message.Message):
    __slots__ = ("producer_id", "epoch")
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    producer_id: int
    epoch: int
    def __init__(self, producer_id: _Optional[int] = ..., epoch: _Optional[int] = ...) -> None: ...

class TopicPartition(_message.Message):
    __slots__ = ("topic_id", "partition")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partition: int
    def __init__(self, topic_id: _Optional[int] = ..., partition: _Optional[int] = ...) -> None: ...

class Entry(_message.Message):
    __slots__ = ("transactional_id", "producer", "timeout_ms", "user", "changed_at_ms", "phase", "serial", "began_at_ms", "writer", "partitions", "groups", "predecessor", "was_interrupted", "committers")
    TRANSACTIONAL_ID_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    CHANGED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    PHASE_FIELD_NUMBER: _ClassVar[int]
    SERIAL_FIELD_NUMBER: _ClassVar[int]
    BEGAN_AT_MS_FIELD_NUMBER: _ClassVar[int]
    WRITER_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    PREDECESSOR_FIELD_NUMBER: _ClassVar[int]
    WAS_INTERRUPTED_FIELD_NUMBER: _ClassVar[int]
    COMMITTERS_FIELD_NUMBER: _ClassVar[int]
    transactional_id: str
    producer: Producer
    timeout_ms: int
    user: str
    changed_at_ms: int
    phase: Phase
    serial: int
    began_at_ms: int
    writer: Producer
    partitions: _containers.RepeatedCompositeFieldContainer[TopicPartition]
    groups: _containers.RepeatedScalarFieldContainer[str]
    predecessor: Producer
    was_interrupted: bool
    committers: _containers.RepeatedCompositeFieldContainer[Producer]
    def __init__(self, transactional_id: _Optional[str] = ..., producer: _Optional[_Union[Producer, _Mapping]] = ..., timeout_ms: _Optional[int] = ..., user: _Optional[str] = ..., changed_at_ms: _Optional[int] = ..., phase: _Optional[_Union[Phase, str]] = ..., serial: _Optional[int] = ..., began_at_ms: _Optional[int] = ..., writer: _Optional[_Union[Producer, _Mapping]] = ..., partitions: _Optional[_Iterable[_Union[TopicPartition, _Mapping]]] = ..., groups: _Optional[_Iterable[str]] = ..., predecessor: _Optional[_Union[Producer, _Mapping]] = ..., was_interrupted: bool = ..., committers: _Optional[_Iterable[_Union[Producer, _Mapping]]] = ...) -> None: ...

class Extended(_message.Message):
    __slots__ = ("transactional_id", "partitions", "groups")
    TRANSACTIONAL_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    transactional_id: str
    partitions: _containers.RepeatedCompositeFieldContainer[TopicPartition]
    groups: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, transactional_id: _Optional[str] = ..., partitions: _Optional[_Iterable[_Union[TopicPartition, _Mapping]]] = ..., groups: _Optional[_Iterable[str]] = ...) -> None: ...

class Expired(_message.Message):
    __slots__ = ("transactional_id",)
    TRANSACTIONAL_ID_FIELD_NUMBER: _ClassVar[int]
    transactional_id: str
    def __init__(self, transactional_id: _Optional[str] = ...) -> None: ...

class TransactionRecord(_message.Message):
    __slots__ = ("entry", "extended", "expired")
    ENTRY_FIELD_NUMBER: _ClassVar[int]
    EXTENDED_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_FIELD_NUMBER: _ClassVar[int]
    entry: Entry
    extended: Extended
    expired: Expired
    def __init__(self, entry: _Optional[_Union[Entry, _Mapping]] = ..., extended: _Optional[_Union[Extended, _Mapping]] = ..., expired: _Optional[_Union[Expired, _Mapping]] = ...) -> None: ...

class TransactionSnapshot(_message.Message):
    __slots__ = ("format_version", "entries")
    FORMAT_VERSION_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    format_version: int
    entries: _containers.RepeatedCompositeFieldContainer[Entry]
    def __init__(self, format_version: _Optional[int] = ..., entries: _Optional[_Iterable[_Union[Entry, _Mapping]]] = ...) -> None: ...

class JoinRequest(_message.Message):
    __slots__ = ("transactional_id", "producer", "partitions", "groups", "add", "marked_serial")
    TRANSACTIONAL_ID_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    ADD_FIELD_NUMBER: _ClassVar[int]
    MARKED_SERIAL_FIELD_NUMBER: _ClassVar[int]
    transactional_id: str
    producer: Producer
    partitions: _containers.RepeatedCompositeFieldContainer[TopicPartition]
    groups: _containers.RepeatedScalarFieldContainer[str]
    add: bool
    marked_serial: int
    def __init__(self, transactional_id: _Optional[str] = ..., producer: _Optional[_Union[Producer, _Mapping]] = ..., partitions: _Optional[_Iterable[_Union[TopicPartition, _Mapping]]] = ..., groups: _Optional[_Iterable[str]] = ..., add: bool = ..., marked_serial: _Optional[int] = ...) -> None: ...

class JoinResponse(_message.Message):
    __slots__ = ("serial",)
    SERIAL_FIELD_NUMBER: _ClassVar[int]
    serial: int
    def __init__(self, serial: _Optional[int] = ...) -> None: ...

class MarkerRequest(_message.Message):
    __slots__ = ("producer_id", "serial", "committed", "group")
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    SERIAL_FIELD_NUMBER: _ClassVar[int]
    COMMITTED_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    producer_id: int
    serial: int
    committed: bool
    group: str
    def __init__(self, producer_id: _Optional[int] = ..., serial: _Optional[int] = ..., committed: bool = ..., group: _Optional[str] = ...) -> None: ...

class MarkerResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class AbandonRequest(_message.Message):
    __slots__ = ("transactional_id", "producer_id", "serial")
    TRANSACTIONAL_ID_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    SERIAL_FIELD_NUMBER: _ClassVar[int]
    transactional_id: str
    producer_id: int
    serial: int
    def __init__(self, transactional_id: _Optional[str] = ..., producer_id: _Optional[int] = ..., serial: _Optional[int] = ...) -> None: ...

class AbandonResponse(_message.Message):
    __slots__ = ("is_unknown", "is_committed")
    IS_UNKNOWN_FIELD_NUMBER: _ClassVar[int]
    IS_COMMITTED_FIELD_NUMBER: _ClassVar[int]
    is_unknown: bool
    is_committed: bool
    def __init__(self, is_unknown: bool = ..., is_committed: bool = ...) -> None: ...

class Writer(_message.Message):
    __slots__ = ("transactional_id", "producer")
    TRANSACTIONAL_ID_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_FIELD_NUMBER: _ClassVar[int]
    transactional_id: str
    producer: Producer
    def __init__(self, transactional_id: _Optional[str] = ..., producer: _Optional[_Union[Producer, _Mapping]] = ...) -> None: ...

class BeginRequest(_message.Message):
    __slots__ = ("transactional_id", "timeout_ms")
    TRANSACTIONAL_ID_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    transactional_id: str
    timeout_ms: int
    def __init__(self, transactional_id: _Optional[str] = ..., timeout_ms: _Optional[int] = ...) -> None: ...

class AcknowledgeRequest(_message.Message):
    __slots__ = ("writer", "queue", "receipts", "entries")
    WRITER_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    RECEIPTS_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    writer: Writer
    queue: str
    receipts: _containers.RepeatedScalarFieldContainer[bytes]
    entries: _containers.RepeatedCompositeFieldContainer[_queues_pb2.StreamId]
    def __init__(self, writer: _Optional[_Union[Writer, _Mapping]] = ..., queue: _Optional[str] = ..., receipts: _Optional[_Iterable[bytes]] = ..., entries: _Optional[_Iterable[_Union[_queues_pb2.StreamId, _Mapping]]] = ...) -> None: ...

class AcknowledgeResponse(_message.Message):
    __slots__ = ("were_pending",)
    WERE_PENDING_FIELD_NUMBER: _ClassVar[int]
    were_pending: _containers.RepeatedScalarFieldContainer[bool]
    def __init__(self, were_pending: _Optional[_Iterable[bool]] = ...) -> None: ...
