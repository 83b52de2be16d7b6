from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class TransactionState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    TRANSACTION_STATE_UNSPECIFIED: _ClassVar[TransactionState]
    TRANSACTION_STATE_EMPTY: _ClassVar[TransactionState]
    TRANSACTION_STATE_OPEN: _ClassVar[TransactionState]
    TRANSACTION_STATE_COMMITTING: _ClassVar[TransactionState]
    TRANSACTION_STATE_ABORTING: _ClassVar[TransactionState]
    TRANSACTION_STATE_COMMITTED: _ClassVar[TransactionState]
    TRANSACTION_STATE_ABORTED: _ClassVar[TransactionState]
    TRANSACTION_STATE_LOST: _ClassVar[TransactionState]
TRANSACTION_STATE_UNSPECIFIED: TransactionState
TRANSACTION_STATE_EMPTY: TransactionState
TRANSACTION_STATE_OPEN: TransactionState
TRANSACTION_STATE_COMMITTING: TransactionState
TRANSACTION_STATE_ABORTING: TransactionState
TRANSACTION_STATE_COMMITTED: TransactionState
TRANSACTION_STATE_ABORTED: TransactionState
TRANSACTION_STATE_LOST: TransactionState

class TransactionSummary(_message.Message):
    __slots__ = ("transactional_id", "state", "producer_id", "serial", "open_ms", "timeout_ms", "partition_count", "group_count", "user")
    TRANSACTIONAL_ID_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    SERIAL_FIELD_NUMBER: _ClassVar[int]
    OPEN_MS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    PARTITION_COUNT_FIELD_NUMBER: _ClassVar[int]
    GROUP_COUNT_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    transactional_id: str
    state: TransactionState
    producer_id: int
    serial: int
    open_ms: int
    timeout_ms: int
    partition_count: int
    group_count: int
    user: str
    def __init__(self, transactional_id: _Optional[str] = ..., state: _Optional[_Union[TransactionState, str]] = ..., producer_id: _Optional[int] = ..., serial: _Optional[int] = ..., open_ms: _Optional[int] = ..., timeout_ms: _Optional[int] = ..., partition_count: _Optional[int] = ..., group_count: _Optional[int] = ..., user: _Optional[str] = ...) -> None: ...

class TransactionMember(_message.Message):
    __slots__ = ("topic", "partition", "group", "first_offset", "lost", "commits")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    FIRST_OFFSET_FIELD_NUMBER: _ClassVar[int]
    LOST_FIELD_NUMBER: _ClassVar[int]
    COMMITS_FIELD_NUMBER: _ClassVar[int]
    topic: str
    partition: int
    group: str
    first_offset: int
    lost: bool
    commits: bool
    def __init__(self, topic: _Optional[str] = ..., partition: _Optional[int] = ..., group: _Optional[str] = ..., first_offset: _Optional[int] = ..., lost: bool = ..., commits: bool = ...) -> None: ...

class ListTransactionsRequest(_message.Message):
    __slots__ = ("page_size", "page_token", "include_idle")
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INCLUDE_IDLE_FIELD_NUMBER: _ClassVar[int]
    page_size: int
    page_token: str
    include_idle: bool
    def __init__(self, page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., include_idle: bool = ...) -> None: ...

class ListTransactionsResponse(_message.Message):
    __slots__ = ("transactions", "next_page_token")
    TRANSACTIONS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    transactions: _containers.RepeatedCompositeFieldContainer[TransactionSummary]
    next_page_token: str
    def __init__(self, transactions: _Optional[_Iterable[_Union[TransactionSummary, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class DescribeTransactionRequest(_message.Message):
    __slots__ = ("transactional_id",)
    TRANSACTIONAL_ID_FIELD_NUMBER: _ClassVar[int]
    transactional_id: str
    def __init__(self, transactional_id: _Optional[str] = ...) -> None: ...

class DescribeTransactionResponse(_message.Message):
    __slots__ = ("transaction", "members", "unchecked_partition_count")
    TRANSACTION_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    UNCHECKED_PARTITION_COUNT_FIELD_NUMBER: _ClassVar[int]
    transaction: TransactionSummary
    members: _containers.RepeatedCompositeFieldContainer[TransactionMember]
    unchecked_partition_count: int
    def __init__(self, transaction: _Optional[_Union[TransactionSummary, _Mapping]] = ..., members: _Optional[_Iterable[_Union[TransactionMember, _Mapping]]] = ..., unchecked_partition_count: _Optional[int] = ...) -> None: ...

class AbortTransactionRequest(_message.Message):
    __slots__ = ("transactional_id", "serial", "lost_only", "validate_only")
    TRANSACTIONAL_ID_FIELD_NUMBER: _ClassVar[int]
    SERIAL_FIELD_NUMBER: _ClassVar[int]
    LOST_ONLY_FIELD_NUMBER: _ClassVar[int]
    VALIDATE_ONLY_FIELD_NUMBER: _ClassVar[int]
    transactional_id: str
    serial: int
    lost_only: bool
    validate_only: bool
    def __init__(self, transactional_id: _Optional[str] = ..., serial: _Optional[int] = ..., lost_only: bool = ..., validate_only: bool = ...) -> None: ...

class AbortTransactionResponse(_message.Message):
    __slots__ = ("before", "aborted")
    BEFORE_FIELD_NUMBER: _ClassVar[int]
    ABORTED_FIELD_NUMBER: _ClassVar[int]
    before: DescribeTransactionResponse
    aborted: bool
    def __init__(self, before: _Optional[_Union[DescribeTransactionResponse, _Mapping]] = ..., aborted: bool = ...) -> None: ...
