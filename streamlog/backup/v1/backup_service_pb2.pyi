from streamlog.backup.v1 import state_pb2 as _state_pb2
from streamlog.v1 import error_pb2 as _error_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class TakeCutRequest(_message.Message):
    __slots__ = ("excluded", "known", "hold_id")
    class KnownEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    EXCLUDED_FIELD_NUMBER: _ClassVar[int]
    KNOWN_FIELD_NUMBER: _ClassVar[int]
    HOLD_ID_FIELD_NUMBER: _ClassVar[int]
    excluded: _containers.RepeatedScalarFieldContainer[str]
    known: _containers.ScalarMap[str, str]
    hold_id: int
    def __init__(self, excluded: _Optional[_Iterable[str]] = ..., known: _Optional[_Mapping[str, str]] = ..., hold_id: _Optional[int] = ...) -> None: ...

class HoldQueuesRequest(_message.Message):
    __slots__ = ("hold_id", "release")
    HOLD_ID_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    hold_id: int
    release: bool
    def __init__(self, hold_id: _Optional[int] = ..., release: bool = ...) -> None: ...

class HoldQueuesResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class TakeCutResponse(_message.Message):
    __slots__ = ("cut_id", "taken_at_ms", "versions")
    class VersionsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    CUT_ID_FIELD_NUMBER: _ClassVar[int]
    TAKEN_AT_MS_FIELD_NUMBER: _ClassVar[int]
    VERSIONS_FIELD_NUMBER: _ClassVar[int]
    cut_id: int
    taken_at_ms: int
    versions: _containers.ScalarMap[str, str]
    def __init__(self, cut_id: _Optional[int] = ..., taken_at_ms: _Optional[int] = ..., versions: _Optional[_Mapping[str, str]] = ...) -> None: ...

class ReadCutRequest(_message.Message):
    __slots__ = ("cut_id", "source", "page")
    CUT_ID_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    PAGE_FIELD_NUMBER: _ClassVar[int]
    cut_id: int
    source: str
    page: int
    def __init__(self, cut_id: _Optional[int] = ..., source: _Optional[str] = ..., page: _Optional[int] = ...) -> None: ...

class ReadCutResponse(_message.Message):
    __slots__ = ("state", "is_last")
    STATE_FIELD_NUMBER: _ClassVar[int]
    IS_LAST_FIELD_NUMBER: _ClassVar[int]
    state: bytes
    is_last: bool
    def __init__(self, state: _Optional[bytes] = ..., is_last: bool = ...) -> None: ...

class ReadFramesRequest(_message.Message):
    __slots__ = ("topic_id", "partition", "offset", "bounds")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    BOUNDS_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partition: int
    offset: int
    bounds: _state_pb2.Bounds
    def __init__(self, topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., offset: _Optional[int] = ..., bounds: _Optional[_Union[_state_pb2.Bounds, _Mapping]] = ...) -> None: ...

class ReadFramesResponse(_message.Message):
    __slots__ = ("topic_id", "partition", "error", "frames", "cleaned_below", "compacted_below", "tombstones_below")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    FRAMES_FIELD_NUMBER: _ClassVar[int]
    CLEANED_BELOW_FIELD_NUMBER: _ClassVar[int]
    COMPACTED_BELOW_FIELD_NUMBER: _ClassVar[int]
    TOMBSTONES_BELOW_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partition: int
    error: _error_pb2.Error
    frames: bytes
    cleaned_below: int
    compacted_below: int
    tombstones_below: int
    def __init__(self, topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., error: _Optional[_Union[_error_pb2.Error, _Mapping]] = ..., frames: _Optional[bytes] = ..., cleaned_below: _Optional[int] = ..., compacted_below: _Optional[int] = ..., tombstones_below: _Optional[int] = ...) -> None: ...

class RestoreFramesRequest(_message.Message):
    __slots__ = ("topic_id", "partition", "frames", "finish", "start", "has_holes")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    FRAMES_FIELD_NUMBER: _ClassVar[int]
    FINISH_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    HAS_HOLES_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partition: int
    frames: bytes
    finish: bool
    start: int
    has_holes: bool
    def __init__(self, topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., frames: _Optional[bytes] = ..., finish: bool = ..., start: _Optional[int] = ..., has_holes: bool = ...) -> None: ...

class RestoreFramesResponse(_message.Message):
    __slots__ = ("topic_id", "partition", "error", "end")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partition: int
    error: _error_pb2.Error
    end: int
    def __init__(self, topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., error: _Optional[_Union[_error_pb2.Error, _Mapping]] = ..., end: _Optional[int] = ...) -> None: ...

class RestoreStateRequest(_message.Message):
    __slots__ = ("state",)
    STATE_FIELD_NUMBER: _ClassVar[int]
    state: bytes
    def __init__(self, state: _Optional[bytes] = ...) -> None: ...

class RestoreStateResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...
