from streamlog.v1 import record_pb2 as _record_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ScheduleState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    SCHEDULE_STATE_UNSPECIFIED: _ClassVar[ScheduleState]
    SCHEDULE_STATE_PENDING: _ClassVar[ScheduleState]
    SCHEDULE_STATE_SENDING: _ClassVar[ScheduleState]
    SCHEDULE_STATE_SENT: _ClassVar[ScheduleState]
    SCHEDULE_STATE_CANCELLED: _ClassVar[ScheduleState]
SCHEDULE_STATE_UNSPECIFIED: ScheduleState
SCHEDULE_STATE_PENDING: ScheduleState
SCHEDULE_STATE_SENDING: ScheduleState
SCHEDULE_STATE_SENT: ScheduleState
SCHEDULE_STATE_CANCELLED: ScheduleState

class DueTime(_message.Message):
    __slots__ = ("delay_ms", "at_ms")
    DELAY_MS_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    delay_ms: int
    at_ms: int
    def __init__(self, delay_ms: _Optional[int] = ..., at_ms: _Optional[int] = ...) -> None: ...

class ScheduleRequest(_message.Message):
    __slots__ = ("topic", "id", "due", "key", "value", "headers")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    DUE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    HEADERS_FIELD_NUMBER: _ClassVar[int]
    topic: str
    id: str
    due: DueTime
    key: bytes
    value: bytes
    headers: _containers.RepeatedCompositeFieldContainer[_record_pb2.Header]
    def __init__(self, topic: _Optional[str] = ..., id: _Optional[str] = ..., due: _Optional[_Union[DueTime, _Mapping]] = ..., key: _Optional[bytes] = ..., value: _Optional[bytes] = ..., headers: _Optional[_Iterable[_Union[_record_pb2.Header, _Mapping]]] = ...) -> None: ...

class ScheduleResponse(_message.Message):
    __slots__ = ("created",)
    CREATED_FIELD_NUMBER: _ClassVar[int]
    created: bool
    def __init__(self, created: bool = ...) -> None: ...

class ListScheduledRequest(_message.Message):
    __slots__ = ("topic", "limit", "page_token")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    topic: str
    limit: int
    page_token: str
    def __init__(self, topic: _Optional[str] = ..., limit: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class ScheduledMessage(_message.Message):
    __slots__ = ("id", "due_at_ms", "state", "record", "owner", "held_reason")
    ID_FIELD_NUMBER: _ClassVar[int]
    DUE_AT_MS_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    RECORD_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    HELD_REASON_FIELD_NUMBER: _ClassVar[int]
    id: str
    due_at_ms: int
    state: ScheduleState
    record: _record_pb2.Record
    owner: str
    held_reason: str
    def __init__(self, id: _Optional[str] = ..., due_at_ms: _Optional[int] = ..., state: _Optional[_Union[ScheduleState, str]] = ..., record: _Optional[_Union[_record_pb2.Record, _Mapping]] = ..., owner: _Optional[str] = ..., held_reason: _Optional[str] = ...) -> None: ...

class ListScheduledResponse(_message.Message):
    __slots__ = ("messages", "total", "next_page_token", "problem")
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedCompositeFieldContainer[ScheduledMessage]
    total: int
    next_page_token: str
    problem: str
    def __init__(self, messages: _Optional[_Iterable[_Union[ScheduledMessage, _Mapping]]] = ..., total: _Optional[int] = ..., next_page_token: _Optional[str] = ..., problem: _Optional[str] = ...) -> None: ...

class CancelScheduledRequest(_message.Message):
    __slots__ = ("topic", "id")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    topic: str
    id: str
    def __init__(self, topic: _Optional[str] = ..., id: _Optional[str] = ...) -> None: ...

class CancelScheduledResponse(_message.Message):
    __slots__ = ("state",)
    STATE_FIELD_NUMBER: _ClassVar[int]
    state: ScheduleState
    def __init__(self, state: _Optional[_Union[ScheduleState, str]] = ...) -> None: ...

class RescheduleRequest(_message.Message):
    __slots__ = ("topic", "id", "due")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    DUE_FIELD_NUMBER: _ClassVar[int]
    topic: str
    id: str
    due: DueTime
    def __init__(self, topic: _Optional[str] = ..., id: _Optional[str] = ..., due: _Optional[_Union[DueTime, _Mapping]] = ...) -> None: ...

class RescheduleResponse(_message.Message):
    __slots__ = ("state",)
    STATE_FIELD_NUMBER: _ClassVar[int]
    state: ScheduleState
    def __init__(self, state: _Optional[_Union[ScheduleState, str]] = ...) -> None: ...
