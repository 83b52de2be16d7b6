from streamlog.transactions.v1 import transactions_pb2 as _transactions_pb2
from streamlog.v1 import transaction_admin_service_pb2 as _transaction_admin_service_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class EntriesRequest(_message.Message):
    __slots__ = ("transactional_ids",)
    TRANSACTIONAL_IDS_FIELD_NUMBER: _ClassVar[int]
    transactional_ids: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, transactional_ids: _Optional[_Iterable[str]] = ...) -> None: ...

class EntriesResponse(_message.Message):
    __slots__ = ("entries",)
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedCompositeFieldContainer[_transactions_pb2.Entry]
    def __init__(self, entries: _Optional[_Iterable[_Union[_transactions_pb2.Entry, _Mapping]]] = ...) -> None: ...

class PageRequest(_message.Message):
    __slots__ = ("bucket", "after", "limit", "include_idle")
    BUCKET_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    INCLUDE_IDLE_FIELD_NUMBER: _ClassVar[int]
    bucket: int
    after: str
    limit: int
    include_idle: bool
    def __init__(self, bucket: _Optional[int] = ..., after: _Optional[str] = ..., limit: _Optional[int] = ..., include_idle: bool = ...) -> None: ...

class PageResponse(_message.Message):
    __slots__ = ("transactions", "bucket")
    TRANSACTIONS_FIELD_NUMBER: _ClassVar[int]
    BUCKET_FIELD_NUMBER: _ClassVar[int]
    transactions: _containers.RepeatedCompositeFieldContainer[_transaction_admin_service_pb2.TransactionSummary]
    bucket: int
    def __init__(self, transactions: _Optional[_Iterable[_Union[_transaction_admin_service_pb2.TransactionSummary, _Mapping]]] = ..., bucket: _Optional[int] = ...) -> None: ...

class SearchRequest(_message.Message):
    __slots__ = ("transactional_id",)
    TRANSACTIONAL_ID_FIELD_NUMBER: _ClassVar[int]
    transactional_id: str
    def __init__(self, transactional_id: _Optional[str] = ...) -> None: ...

class Opening(_message.Message):
    __slots__ = ("transactional_id", "producer_id", "serial", "topic_id", "partition", "group", "first_offset", "began_at_ms")
    TRANSACTIONAL_ID_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    SERIAL_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    FIRST_OFFSET_FIELD_NUMBER: _ClassVar[int]
    BEGAN_AT_MS_FIELD_NUMBER: _ClassVar[int]
    transactional_id: str
    producer_id: int
    serial: int
    topic_id: int
    partition: int
    group: str
    first_offset: int
    began_at_ms: int
    def __init__(self, transactional_id: _Optional[str] = ..., producer_id: _Optional[int] = ..., serial: _Optional[int] = ..., topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., group: _Optional[str] = ..., first_offset: _Optional[int] = ..., began_at_ms: _Optional[int] = ...) -> None: ...

class SearchResponse(_message.Message):
    __slots__ = ("openings", "partition_count")
    OPENINGS_FIELD_NUMBER: _ClassVar[int]
    PARTITION_COUNT_FIELD_NUMBER: _ClassVar[int]
    openings: _containers.RepeatedCompositeFieldContainer[Opening]
    partition_count: int
    def __init__(self, openings: _Optional[_Iterable[_Union[Opening, _Mapping]]] = ..., partition_count: _Optional[int] = ...) -> None: ...
