from streamlog.queues.v1 import queues_pb2 as _queues_pb2
from streamlog.v1 import record_pb2 as _record_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class GroupVerb(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    GROUP_VERB_UNSPECIFIED: _ClassVar[GroupVerb]
    GROUP_VERB_CREATE: _ClassVar[GroupVerb]
    GROUP_VERB_DESTROY: _ClassVar[GroupVerb]
    GROUP_VERB_SET_ID: _ClassVar[GroupVerb]
    GROUP_VERB_ADD_HOLDER: _ClassVar[GroupVerb]
    GROUP_VERB_DELETE_HOLDER: _ClassVar[GroupVerb]
    GROUP_VERB_WAIT: _ClassVar[GroupVerb]
    GROUP_VERB_TAKE: _ClassVar[GroupVerb]
    GROUP_VERB_GIVE_BACK: _ClassVar[GroupVerb]
    GROUP_VERB_REREAD: _ClassVar[GroupVerb]
    GROUP_VERB_CLAIM: _ClassVar[GroupVerb]
    GROUP_VERB_ACKNOWLEDGE: _ClassVar[GroupVerb]
    GROUP_VERB_LIST_PENDING: _ClassVar[GroupVerb]
    GROUP_VERB_DESCRIBE: _ClassVar[GroupVerb]
GROUP_VERB_UNSPECIFIED: GroupVerb
GROUP_VERB_CREATE: GroupVerb
GROUP_VERB_DESTROY: GroupVerb
GROUP_VERB_SET_ID: GroupVerb
GROUP_VERB_ADD_HOLDER: GroupVerb
GROUP_VERB_DELETE_HOLDER: GroupVerb
GROUP_VERB_WAIT: GroupVerb
GROUP_VERB_TAKE: GroupVerb
GROUP_VERB_GIVE_BACK: GroupVerb
GROUP_VERB_REREAD: GroupVerb
GROUP_VERB_CLAIM: GroupVerb
GROUP_VERB_ACKNOWLEDGE: GroupVerb
GROUP_VERB_LIST_PENDING: GroupVerb
GROUP_VERB_DESCRIBE: GroupVerb

class GroupRequest(_message.Message):
    __slots__ = ("verb", "queue", "topic_id", "name", "call_id", "is_repeated", "holder", "count", "first", "last", "ids", "offset", "fixed_time_ms", "idle_ms_min", "ids_only", "idle_ms", "deliveries", "has_entries")
    VERB_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    CALL_ID_FIELD_NUMBER: _ClassVar[int]
    IS_REPEATED_FIELD_NUMBER: _ClassVar[int]
    HOLDER_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    FIRST_FIELD_NUMBER: _ClassVar[int]
    LAST_FIELD_NUMBER: _ClassVar[int]
    IDS_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    FIXED_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    IDLE_MS_MIN_FIELD_NUMBER: _ClassVar[int]
    IDS_ONLY_FIELD_NUMBER: _ClassVar[int]
    IDLE_MS_FIELD_NUMBER: _ClassVar[int]
    DELIVERIES_FIELD_NUMBER: _ClassVar[int]
    HAS_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    verb: GroupVerb
    queue: str
    topic_id: int
    name: bytes
    call_id: int
    is_repeated: bool
    holder: bytes
    count: int
    first: _queues_pb2.StreamId
    last: _queues_pb2.StreamId
    ids: _containers.RepeatedCompositeFieldContainer[_queues_pb2.StreamId]
    offset: int
    fixed_time_ms: int
    idle_ms_min: int
    ids_only: bool
    idle_ms: int
    deliveries: int
    has_entries: bool
    def __init__(self, verb: _Optional[_Union[GroupVerb, str]] = ..., queue: _Optional[str] = ..., topic_id: _Optional[int] = ..., name: _Optional[bytes] = ..., call_id: _Optional[int] = ..., is_repeated: bool = ..., holder: _Optional[bytes] = ..., count: _Optional[int] = ..., first: _Optional[_Union[_queues_pb2.StreamId, _Mapping]] = ..., last: _Optional[_Union[_queues_pb2.StreamId, _Mapping]] = ..., ids: _Optional[_Iterable[_Union[_queues_pb2.StreamId, _Mapping]]] = ..., offset: _Optional[int] = ..., fixed_time_ms: _Optional[int] = ..., idle_ms_min: _Optional[int] = ..., ids_only: bool = ..., idle_ms: _Optional[int] = ..., deliveries: _Optional[int] = ..., has_entries: bool = ...) -> None: ...

class GroupEntry(_message.Message):
    __slots__ = ("id", "record", "holder", "idle_ms", "deliveries")
    ID_FIELD_NUMBER: _ClassVar[int]
    RECORD_FIELD_NUMBER: _ClassVar[int]
    HOLDER_FIELD_NUMBER: _ClassVar[int]
    IDLE_MS_FIELD_NUMBER: _ClassVar[int]
    DELIVERIES_FIELD_NUMBER: _ClassVar[int]
    id: _queues_pb2.StreamId
    record: _record_pb2.Record
    holder: bytes
    idle_ms: int
    deliveries: int
    def __init__(self, id: _Optional[_Union[_queues_pb2.StreamId, _Mapping]] = ..., record: _Optional[_Union[_record_pb2.Record, _Mapping]] = ..., holder: _Optional[bytes] = ..., idle_ms: _Optional[int] = ..., deliveries: _Optional[int] = ...) -> None: ...

class HolderStatus(_message.Message):
    __slots__ = ("name", "pending", "idle_ms", "inactive_ms")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PENDING_FIELD_NUMBER: _ClassVar[int]
    IDLE_MS_FIELD_NUMBER: _ClassVar[int]
    INACTIVE_MS_FIELD_NUMBER: _ClassVar[int]
    name: bytes
    pending: int
    idle_ms: int
    inactive_ms: int
    def __init__(self, name: _Optional[bytes] = ..., pending: _Optional[int] = ..., idle_ms: _Optional[int] = ..., inactive_ms: _Optional[int] = ...) -> None: ...

class GroupStatus(_message.Message):
    __slots__ = ("group", "holder_count", "pending", "lag", "extremes", "holders")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    HOLDER_COUNT_FIELD_NUMBER: _ClassVar[int]
    PENDING_FIELD_NUMBER: _ClassVar[int]
    LAG_FIELD_NUMBER: _ClassVar[int]
    EXTREMES_FIELD_NUMBER: _ClassVar[int]
    HOLDERS_FIELD_NUMBER: _ClassVar[int]
    group: _queues_pb2.StreamGroup
    holder_count: int
    pending: int
    lag: int
    extremes: _containers.RepeatedCompositeFieldContainer[_queues_pb2.StreamId]
    holders: _containers.RepeatedCompositeFieldContainer[HolderStatus]
    def __init__(self, group: _Optional[_Union[_queues_pb2.StreamGroup, _Mapping]] = ..., holder_count: _Optional[int] = ..., pending: _Optional[int] = ..., lag: _Optional[int] = ..., extremes: _Optional[_Iterable[_Union[_queues_pb2.StreamId, _Mapping]]] = ..., holders: _Optional[_Iterable[_Union[HolderStatus, _Mapping]]] = ...) -> None: ...

class GroupResponse(_message.Message):
    __slots__ = ("count", "entries", "deleted", "next", "is_full", "groups")
    COUNT_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    IS_FULL_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    count: int
    entries: _containers.RepeatedCompositeFieldContainer[GroupEntry]
    deleted: _containers.RepeatedCompositeFieldContainer[_queues_pb2.StreamId]
    next: _queues_pb2.StreamId
    is_full: bool
    groups: _containers.RepeatedCompositeFieldContainer[GroupStatus]
    def __init__(self, count: _Optional[int] = ..., entries: _Optional[_Iterable[_Union[GroupEntry, _Mapping]]] = ..., deleted: _Optional[_Iterable[_Union[_queues_pb2.StreamId, _Mapping]]] = ..., next: _Optional[_Union[_queues_pb2.StreamId, _Mapping]] = ..., is_full: bool = ..., groups: _Optional[_Iterable[_Union[GroupStatus, _Mapping]]] = ...) -> None: ...
