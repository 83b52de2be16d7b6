from streamlog.messaging.v1 import rows_pb2 as _rows_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class SavedPiece(_message.Message):
    __slots__ = ("session", "subscriptions", "message", "number", "retained", "copies", "chunk", "backlog", "hub")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTIONS_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    RETAINED_FIELD_NUMBER: _ClassVar[int]
    COPIES_FIELD_NUMBER: _ClassVar[int]
    CHUNK_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_FIELD_NUMBER: _ClassVar[int]
    HUB_FIELD_NUMBER: _ClassVar[int]
    session: _rows_pb2.SessionRow
    subscriptions: _containers.RepeatedCompositeFieldContainer[_rows_pb2.SubscriptionRow]
    message: _rows_pb2.MessageRow
    number: int
    retained: _rows_pb2.RetainedRow
    copies: _containers.RepeatedCompositeFieldContainer[SavedCopy]
    chunk: _rows_pb2.ChunkRow
    backlog: _containers.RepeatedCompositeFieldContainer[SavedPiece]
    hub: int
    def __init__(self, session: _Optional[_Union[_rows_pb2.SessionRow, _Mapping]] = ..., subscriptions: _Optional[_Iterable[_Union[_rows_pb2.SubscriptionRow, _Mapping]]] = ..., message: _Optional[_Union[_rows_pb2.MessageRow, _Mapping]] = ..., number: _Optional[int] = ..., retained: _Optional[_Union[_rows_pb2.RetainedRow, _Mapping]] = ..., copies: _Optional[_Iterable[_Union[SavedCopy, _Mapping]]] = ..., chunk: _Optional[_Union[_rows_pb2.ChunkRow, _Mapping]] = ..., backlog: _Optional[_Iterable[_Union[SavedPiece, _Mapping]]] = ..., hub: _Optional[int] = ...) -> None: ...

class SavedCopy(_message.Message):
    __slots__ = ("mailbox", "is_shared", "qos", "retain", "identifiers")
    MAILBOX_FIELD_NUMBER: _ClassVar[int]
    IS_SHARED_FIELD_NUMBER: _ClassVar[int]
    QOS_FIELD_NUMBER: _ClassVar[int]
    RETAIN_FIELD_NUMBER: _ClassVar[int]
    IDENTIFIERS_FIELD_NUMBER: _ClassVar[int]
    mailbox: _containers.RepeatedScalarFieldContainer[str]
    is_shared: bool
    qos: int
    retain: bool
    identifiers: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, mailbox: _Optional[_Iterable[str]] = ..., is_shared: bool = ..., qos: _Optional[int] = ..., retain: bool = ..., identifiers: _Optional[_Iterable[int]] = ...) -> None: ...
