from streamlog.messaging.v1 import saved_pb2 as _saved_pb2
from streamlog.queues.v1 import queues_pb2 as _queues_pb2
from streamlog.queues.v1 import schedules_pb2 as _schedules_pb2
from streamlog.registry.v1 import registry_pb2 as _registry_pb2
from streamlog.v1 import access_service_pb2 as _access_service_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class State(_message.Message):
    __slots__ = ("topics", "access", "groups", "queues", "scheduled", "schemas", "erasures", "messaging", "hub")
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    ACCESS_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    SCHEDULED_FIELD_NUMBER: _ClassVar[int]
    SCHEMAS_FIELD_NUMBER: _ClassVar[int]
    ERASURES_FIELD_NUMBER: _ClassVar[int]
    MESSAGING_FIELD_NUMBER: _ClassVar[int]
    HUB_FIELD_NUMBER: _ClassVar[int]
    topics: _containers.RepeatedCompositeFieldContainer[Topic]
    access: _containers.RepeatedCompositeFieldContainer[_access_service_pb2.AccessEntry]
    groups: _containers.RepeatedCompositeFieldContainer[Group]
    queues: _containers.RepeatedCompositeFieldContainer[_queues_pb2.QueueChange]
    scheduled: _containers.RepeatedCompositeFieldContainer[_schedules_pb2.ScheduleChange]
    schemas: _containers.RepeatedCompositeFieldContainer[_registry_pb2.RegistrySnapshot]
    erasures: _containers.RepeatedCompositeFieldContainer[Erasure]
    messaging: _containers.RepeatedScalarFieldContainer[bytes]
    hub: _containers.RepeatedCompositeFieldContainer[_saved_pb2.SavedPiece]
    def __init__(self, topics: _Optional[_Iterable[_Union[Topic, _Mapping]]] = ..., access: _Optional[_Iterable[_Union[_access_service_pb2.AccessEntry, _Mapping]]] = ..., groups: _Optional[_Iterable[_Union[Group, _Mapping]]] = ..., queues: _Optional[_Iterable[_Union[_queues_pb2.QueueChange, _Mapping]]] = ..., scheduled: _Optional[_Iterable[_Union[_schedules_pb2.ScheduleChange, _Mapping]]] = ..., schemas: _Optional[_Iterable[_Union[_registry_pb2.RegistrySnapshot, _Mapping]]] = ..., erasures: _Optional[_Iterable[_Union[Erasure, _Mapping]]] = ..., messaging: _Optional[_Iterable[bytes]] = ..., hub: _Optional[_Iterable[_Union[_saved_pb2.SavedPiece, _Mapping]]] = ...) -> None: ...

class Topic(_message.Message):
    __slots__ = ("name", "topic_id", "settings", "replication_factor", "partitions")
    class SettingsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    NAME_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    REPLICATION_FACTOR_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    name: str
    topic_id: int
    settings: _containers.ScalarMap[str, str]
    replication_factor: int
    partitions: _containers.RepeatedCompositeFieldContainer[Bounds]
    def __init__(self, name: _Optional[str] = ..., topic_id: _Optional[int] = ..., settings: _Optional[_Mapping[str, str]] = ..., replication_factor: _Optional[int] = ..., partitions: _Optional[_Iterable[_Union[Bounds, _Mapping]]] = ...) -> None: ...

class Bounds(_message.Message):
    __slots__ = ("start", "end", "end_position", "recovery_epoch", "has_transactions", "unfinished", "size_bytes")
    START_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    END_POSITION_FIELD_NUMBER: _ClassVar[int]
    RECOVERY_EPOCH_FIELD_NUMBER: _ClassVar[int]
    HAS_TRANSACTIONS_FIELD_NUMBER: _ClassVar[int]
    UNFINISHED_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    start: int
    end: int
    end_position: int
    recovery_epoch: int
    has_transactions: bool
    unfinished: _containers.RepeatedCompositeFieldContainer[Unfinished]
    size_bytes: int
    def __init__(self, start: _Optional[int] = ..., end: _Optional[int] = ..., end_position: _Optional[int] = ..., recovery_epoch: _Optional[int] = ..., has_transactions: bool = ..., unfinished: _Optional[_Iterable[_Union[Unfinished, _Mapping]]] = ..., size_bytes: _Optional[int] = ...) -> None: ...

class Unfinished(_message.Message):
    __slots__ = ("producer_id", "position", "first_offset")
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    FIRST_OFFSET_FIELD_NUMBER: _ClassVar[int]
    producer_id: int
    position: int
    first_offset: int
    def __init__(self, producer_id: _Optional[int] = ..., position: _Optional[int] = ..., first_offset: _Optional[int] = ...) -> None: ...

class Group(_message.Message):
    __slots__ = ("name", "creator", "has_members", "offsets")
    NAME_FIELD_NUMBER: _ClassVar[int]
    CREATOR_FIELD_NUMBER: _ClassVar[int]
    HAS_MEMBERS_FIELD_NUMBER: _ClassVar[int]
    OFFSETS_FIELD_NUMBER: _ClassVar[int]
    name: str
    creator: str
    has_members: bool
    offsets: _containers.RepeatedCompositeFieldContainer[GroupOffset]
    def __init__(self, name: _Optional[str] = ..., creator: _Optional[str] = ..., has_members: bool = ..., offsets: _Optional[_Iterable[_Union[GroupOffset, _Mapping]]] = ...) -> None: ...

class GroupOffset(_message.Message):
    __slots__ = ("topic_id", "partition", "offset", "leader_term", "metadata")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    LEADER_TERM_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partition: int
    offset: int
    leader_term: int
    metadata: str
    def __init__(self, topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., offset: _Optional[int] = ..., leader_term: _Optional[int] = ..., metadata: _Optional[str] = ...) -> None: ...

class Erasure(_message.Message):
    __slots__ = ("cluster_id", "topic", "topic_id", "before_offsets", "ordered_at_ms", "salt", "digests", "number")
    class BeforeOffsetsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: int
        def __init__(self, key: _Optional[int] = ..., value: _Optional[int] = ...) -> None: ...
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    BEFORE_OFFSETS_FIELD_NUMBER: _ClassVar[int]
    ORDERED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    SALT_FIELD_NUMBER: _ClassVar[int]
    DIGESTS_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    topic: str
    topic_id: int
    before_offsets: _containers.ScalarMap[int, int]
    ordered_at_ms: int
    salt: bytes
    digests: _containers.RepeatedScalarFieldContainer[bytes]
    number: int
    def __init__(self, cluster_id: _Optional[str] = ..., topic: _Optional[str] = ..., topic_id: _Optional[int] = ..., before_offsets: _Optional[_Mapping[int, int]] = ..., ordered_at_ms: _Optional[int] = ..., salt: _Optional[bytes] = ..., digests: _Optional[_Iterable[bytes]] = ..., number: _Optional[int] = ...) -> None: ...
