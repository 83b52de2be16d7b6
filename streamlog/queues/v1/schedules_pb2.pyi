from streamlog.queues.v1 import owner_pb2 as _owner_pb2
from streamlog.queues.v1 import queues_pb2 as _queues_pb2
from streamlog.v1 import record_pb2 as _record_pb2
from streamlog.v1 import schedule_service_pb2 as _schedule_service_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ScheduleEntry(_message.Message):
    __slots__ = ("id", "time_ms", "sequence", "state", "fingerprint", "record", "owner")
    ID_FIELD_NUMBER: _ClassVar[int]
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    FINGERPRINT_FIELD_NUMBER: _ClassVar[int]
    RECORD_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    id: str
    time_ms: int
    sequence: int
    state: _schedule_service_pb2.ScheduleState
    fingerprint: int
    record: _record_pb2.Record
    owner: _owner_pb2.Owner
    def __init__(self, id: _Optional[str] = ..., time_ms: _Optional[int] = ..., sequence: _Optional[int] = ..., state: _Optional[_Union[_schedule_service_pb2.ScheduleState, str]] = ..., fingerprint: _Optional[int] = ..., record: _Optional[_Union[_record_pb2.Record, _Mapping]] = ..., owner: _Optional[_Union[_owner_pb2.Owner, _Mapping]] = ...) -> None: ...

class ScheduleRound(_message.Message):
    __slots__ = ("outbox", "partition_count", "ids")
    OUTBOX_FIELD_NUMBER: _ClassVar[int]
    PARTITION_COUNT_FIELD_NUMBER: _ClassVar[int]
    IDS_FIELD_NUMBER: _ClassVar[int]
    outbox: _queues_pb2.Outbox
    partition_count: int
    ids: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, outbox: _Optional[_Union[_queues_pb2.Outbox, _Mapping]] = ..., partition_count: _Optional[int] = ..., ids: _Optional[_Iterable[str]] = ...) -> None: ...

class ScheduleChange(_message.Message):
    __slots__ = ("topic_id", "time_ms", "added", "moved", "cancelled", "began", "sent", "forgotten", "dropped")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    ADDED_FIELD_NUMBER: _ClassVar[int]
    MOVED_FIELD_NUMBER: _ClassVar[int]
    CANCELLED_FIELD_NUMBER: _ClassVar[int]
    BEGAN_FIELD_NUMBER: _ClassVar[int]
    SENT_FIELD_NUMBER: _ClassVar[int]
    FORGOTTEN_FIELD_NUMBER: _ClassVar[int]
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    time_ms: int
    added: ScheduleEntry
    moved: str
    cancelled: str
    began: ScheduleRound
    sent: bool
    forgotten: int
    dropped: bool
    def __init__(self, topic_id: _Optional[int] = ..., time_ms: _Optional[int] = ..., added: _Optional[_Union[ScheduleEntry, _Mapping]] = ..., moved: _Optional[str] = ..., cancelled: _Optional[str] = ..., began: _Optional[_Union[ScheduleRound, _Mapping]] = ..., sent: bool = ..., forgotten: _Optional[int] = ..., dropped: bool = ...) -> None: ...

class StoredSchedule(_message.Message):
    __slots__ = ("topic_id", "round", "entries")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    ROUND_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    round: ScheduleRound
    entries: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, topic_id: _Optional[int] = ..., round: _Optional[_Union[ScheduleRound, _Mapping]] = ..., entries: _Optional[_Iterable[bytes]] = ...) -> None: ...

class SchedulesSnapshot(_message.Message):
    __slots__ = ("schedules",)
    SCHEDULES_FIELD_NUMBER: _ClassVar[int]
    schedules: _containers.RepeatedCompositeFieldContainer[StoredSchedule]
    def __init__(self, schedules: _Optional[_Iterable[_Union[StoredSchedule, _Mapping]]] = ...) -> None: ...
