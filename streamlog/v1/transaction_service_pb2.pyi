from streamlog.v1 import group_service_pb2 as _group_service_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class TransactionEpoch(_message.Message):
    __slots__ = ("producer_id", "producer_epoch")
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_EPOCH_FIELD_NUMBER: _ClassVar[int]
    producer_id: int
    producer_epoch: int
    def __init__(self, producer_id: _Optional[int] = ..., producer_epoch: _Optional[int] = ...) -> None: ...

class FindTransactionCoordinatorRequest(_message.Message):
    __slots__ = ("transactional_id",)
    TRANSACTIONAL_ID_FIELD_NUMBER: _ClassVar[int]
    transactional_id: str
    def __init__(self, transactional_id: _Optional[str] = ...) -> None: ...

class FindTransactionCoordinatorResponse(_message.Message):
    __slots__ = ("partition", "leader_node_id", "leader_address", "leader_term")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    LEADER_NODE_ID_FIELD_NUMBER: _ClassVar[int]
    LEADER_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    LEADER_TERM_FIELD_NUMBER: _ClassVar[int]
    partition: int
    leader_node_id: int
    leader_address: str
    leader_term: int
    def __init__(self, partition: _Optional[int] = ..., leader_node_id: _Optional[int] = ..., leader_address: _Optional[str] = ..., leader_term: _Optional[int] = ...) -> None: ...

class InitTransactionsRequest(_message.Message):
    __slots__ = ("transactional_id", "timeout_ms", "resumes")
    TRANSACTIONAL_ID_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    RESUMES_FIELD_NUMBER: _ClassVar[int]
    transactional_id: str
    timeout_ms: int
    resumes: TransactionEpoch
    def __init__(self, transactional_id: _Optional[str] = ..., timeout_ms: _Optional[int] = ..., resumes: _Optional[_Union[TransactionEpoch, _Mapping]] = ...) -> None: ...

class InitTransactionsResponse(_message.Message):
    __slots__ = ("next",)
    NEXT_FIELD_NUMBER: _ClassVar[int]
    next: TransactionEpoch
    def __init__(self, next: _Optional[_Union[TransactionEpoch, _Mapping]] = ...) -> None: ...

class StageOffsetsRequest(_message.Message):
    __slots__ = ("transactional_id", "epoch", "group", "member_id", "member_epoch", "offsets")
    TRANSACTIONAL_ID_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    MEMBER_EPOCH_FIELD_NUMBER: _ClassVar[int]
    OFFSETS_FIELD_NUMBER: _ClassVar[int]
    transactional_id: str
    epoch: TransactionEpoch
    group: str
    member_id: str
    member_epoch: int
    offsets: _containers.RepeatedCompositeFieldContainer[_group_service_pb2.GroupOffset]
    def __init__(self, transactional_id: _Optional[str] = ..., epoch: _Optional[_Union[TransactionEpoch, _Mapping]] = ..., group: _Optional[str] = ..., member_id: _Optional[str] = ..., member_epoch: _Optional[int] = ..., offsets: _Optional[_Iterable[_Union[_group_service_pb2.GroupOffset, _Mapping]]] = ...) -> None: ...

class StageOffsetsResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class EndTransactionRequest(_message.Message):
    __slots__ = ("transactional_id", "epoch", "commit")
    TRANSACTIONAL_ID_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    transactional_id: str
    epoch: TransactionEpoch
    commit: bool
    def __init__(self, transactional_id: _Optional[str] = ..., epoch: _Optional[_Union[TransactionEpoch, _Mapping]] = ..., commit: bool = ...) -> None: ...

class EndTransactionResponse(_message.Message):
    __slots__ = ("next",)
    NEXT_FIELD_NUMBER: _ClassVar[int]
    next: TransactionEpoch
    def __init__(self, next: _Optional[_Union[TransactionEpoch, _Mapping]] = ...) -> None: ...
