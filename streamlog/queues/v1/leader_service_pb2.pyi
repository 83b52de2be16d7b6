from streamlog.queues.v1 import owner_pb2 as _owner_pb2
from streamlog.v1 import error_pb2 as _error_pb2
from streamlog.v1 import record_pb2 as _record_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class CallRequest(_message.Message):
    __slots__ = ("id", "method", "topic_id", "partition", "request", "owner")
    ID_FIELD_NUMBER: _ClassVar[int]
    METHOD_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    REQUEST_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    id: int
    method: str
    topic_id: int
    partition: int
    request: bytes
    owner: _owner_pb2.Owner
    def __init__(self, id: _Optional[int] = ..., method: _Optional[str] = ..., topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., request: _Optional[bytes] = ..., owner: _Optional[_Union[_owner_pb2.Owner, _Mapping]] = ...) -> None: ...

class CallResponse(_message.Message):
    __slots__ = ("id", "response", "error")
    ID_FIELD_NUMBER: _ClassVar[int]
    RESPONSE_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    id: int
    response: bytes
    error: _error_pb2.Error
    def __init__(self, id: _Optional[int] = ..., response: _Optional[bytes] = ..., error: _Optional[_Union[_error_pb2.Error, _Mapping]] = ...) -> None: ...

class Forwarded(_message.Message):
    __slots__ = ("request", "topics", "owner", "permissions")
    REQUEST_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    PERMISSIONS_FIELD_NUMBER: _ClassVar[int]
    request: bytes
    topics: _containers.RepeatedScalarFieldContainer[str]
    owner: _owner_pb2.Owner
    permissions: _containers.RepeatedCompositeFieldContainer[Permission]
    def __init__(self, request: _Optional[bytes] = ..., topics: _Optional[_Iterable[str]] = ..., owner: _Optional[_Union[_owner_pb2.Owner, _Mapping]] = ..., permissions: _Optional[_Iterable[_Union[Permission, _Mapping]]] = ...) -> None: ...

class Permission(_message.Message):
    __slots__ = ("operation", "topic")
    OPERATION_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    operation: int
    topic: str
    def __init__(self, operation: _Optional[int] = ..., topic: _Optional[str] = ...) -> None: ...

class ForwardedAnswer(_message.Message):
    __slots__ = ("response", "topics", "permissions")
    RESPONSE_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    PERMISSIONS_FIELD_NUMBER: _ClassVar[int]
    response: bytes
    topics: _containers.RepeatedScalarFieldContainer[str]
    permissions: _containers.RepeatedCompositeFieldContainer[Permission]
    def __init__(self, response: _Optional[bytes] = ..., topics: _Optional[_Iterable[str]] = ..., permissions: _Optional[_Iterable[_Union[Permission, _Mapping]]] = ...) -> None: ...

class HoldsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class HoldsResponse(_message.Message):
    __slots__ = ("holds",)
    HOLDS_FIELD_NUMBER: _ClassVar[int]
    holds: _containers.RepeatedCompositeFieldContainer[Hold]
    def __init__(self, holds: _Optional[_Iterable[_Union[Hold, _Mapping]]] = ...) -> None: ...

class Hold(_message.Message):
    __slots__ = ("topic_id", "partition", "offset")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partition: int
    offset: int
    def __init__(self, topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., offset: _Optional[int] = ...) -> None: ...

class ReadRequest(_message.Message):
    __slots__ = ("offset", "recovery_epoch", "known_start", "timestamp_ms")
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    RECOVERY_EPOCH_FIELD_NUMBER: _ClassVar[int]
    KNOWN_START_FIELD_NUMBER: _ClassVar[int]
    TIMESTAMP_MS_FIELD_NUMBER: _ClassVar[int]
    offset: int
    recovery_epoch: int
    known_start: int
    timestamp_ms: int
    def __init__(self, offset: _Optional[int] = ..., recovery_epoch: _Optional[int] = ..., known_start: _Optional[int] = ..., timestamp_ms: _Optional[int] = ...) -> None: ...

class ReadResponse(_message.Message):
    __slots__ = ("start", "end", "frames", "recoveries", "size_bytes", "has_holes", "held_at", "offset_at_time")
    START_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    FRAMES_FIELD_NUMBER: _ClassVar[int]
    RECOVERIES_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    HAS_HOLES_FIELD_NUMBER: _ClassVar[int]
    HELD_AT_FIELD_NUMBER: _ClassVar[int]
    OFFSET_AT_TIME_FIELD_NUMBER: _ClassVar[int]
    start: int
    end: int
    frames: bytes
    recoveries: _containers.RepeatedScalarFieldContainer[int]
    size_bytes: int
    has_holes: bool
    held_at: int
    offset_at_time: int
    def __init__(self, start: _Optional[int] = ..., end: _Optional[int] = ..., frames: _Optional[bytes] = ..., recoveries: _Optional[_Iterable[int]] = ..., size_bytes: _Optional[int] = ..., has_holes: bool = ..., held_at: _Optional[int] = ..., offset_at_time: _Optional[int] = ...) -> None: ...

class AppendRequest(_message.Message):
    __slots__ = ("producer_id", "epoch", "records", "transactional_id", "sequence")
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    TRANSACTIONAL_ID_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    producer_id: int
    epoch: int
    records: _record_pb2.RecordSet
    transactional_id: str
    sequence: int
    def __init__(self, producer_id: _Optional[int] = ..., epoch: _Optional[int] = ..., records: _Optional[_Union[_record_pb2.RecordSet, _Mapping]] = ..., transactional_id: _Optional[str] = ..., sequence: _Optional[int] = ...) -> None: ...

class AppendResponse(_message.Message):
    __slots__ = ("end", "start", "base_offset", "timestamp_ms", "record_count")
    END_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    BASE_OFFSET_FIELD_NUMBER: _ClassVar[int]
    TIMESTAMP_MS_FIELD_NUMBER: _ClassVar[int]
    RECORD_COUNT_FIELD_NUMBER: _ClassVar[int]
    end: int
    start: int
    base_offset: int
    timestamp_ms: int
    record_count: int
    def __init__(self, end: _Optional[int] = ..., start: _Optional[int] = ..., base_offset: _Optional[int] = ..., timestamp_ms: _Optional[int] = ..., record_count: _Optional[int] = ...) -> None: ...

class TrimRequest(_message.Message):
    __slots__ = ("before",)
    BEFORE_FIELD_NUMBER: _ClassVar[int]
    before: int
    def __init__(self, before: _Optional[int] = ...) -> None: ...
