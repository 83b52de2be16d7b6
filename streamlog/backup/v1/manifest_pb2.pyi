from streamlog.backup.v1 import state_pb2 as _state_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Manifest(_message.Message):
    __slots__ = ("format_version", "number", "cluster_id", "cut_id", "taken_at_ms", "topics", "states", "erasures", "erasures_known_since", "is_interim")
    class StatesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: SavedState
        def __init__(self, key: _Optional[str] = ..., value: _Optional[_Union[SavedState, _Mapping]] = ...) -> None: ...
    FORMAT_VERSION_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    CUT_ID_FIELD_NUMBER: _ClassVar[int]
    TAKEN_AT_MS_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    STATES_FIELD_NUMBER: _ClassVar[int]
    ERASURES_FIELD_NUMBER: _ClassVar[int]
    ERASURES_KNOWN_SINCE_FIELD_NUMBER: _ClassVar[int]
    IS_INTERIM_FIELD_NUMBER: _ClassVar[int]
    format_version: int
    number: int
    cluster_id: str
    cut_id: int
    taken_at_ms: int
    topics: _containers.RepeatedCompositeFieldContainer[SavedTopic]
    states: _containers.MessageMap[str, SavedState]
    erasures: _containers.RepeatedCompositeFieldContainer[Part]
    erasures_known_since: int
    is_interim: bool
    def __init__(self, format_version: _Optional[int] = ..., number: _Optional[int] = ..., cluster_id: _Optional[str] = ..., cut_id: _Optional[int] = ..., taken_at_ms: _Optional[int] = ..., topics: _Optional[_Iterable[_Union[SavedTopic, _Mapping]]] = ..., states: _Optional[_Mapping[str, SavedState]] = ..., erasures: _Optional[_Iterable[_Union[Part, _Mapping]]] = ..., erasures_known_since: _Optional[int] = ..., is_interim: bool = ...) -> None: ...

class SavedTopic(_message.Message):
    __slots__ = ("topic", "partitions")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    topic: _state_pb2.Topic
    partitions: _containers.RepeatedCompositeFieldContainer[SavedPartition]
    def __init__(self, topic: _Optional[_Union[_state_pb2.Topic, _Mapping]] = ..., partitions: _Optional[_Iterable[_Union[SavedPartition, _Mapping]]] = ...) -> None: ...

class SavedPartition(_message.Message):
    __slots__ = ("chunks", "compacted_below")
    CHUNKS_FIELD_NUMBER: _ClassVar[int]
    COMPACTED_BELOW_FIELD_NUMBER: _ClassVar[int]
    chunks: _containers.RepeatedCompositeFieldContainer[Chunk]
    compacted_below: int
    def __init__(self, chunks: _Optional[_Iterable[_Union[Chunk, _Mapping]]] = ..., compacted_below: _Optional[int] = ...) -> None: ...

class Chunk(_message.Message):
    __slots__ = ("part", "base", "end", "records")
    PART_FIELD_NUMBER: _ClassVar[int]
    BASE_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    part: Part
    base: int
    end: int
    records: int
    def __init__(self, part: _Optional[_Union[Part, _Mapping]] = ..., base: _Optional[int] = ..., end: _Optional[int] = ..., records: _Optional[int] = ...) -> None: ...

class SavedState(_message.Message):
    __slots__ = ("version", "pages", "mqtt_counts")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    PAGES_FIELD_NUMBER: _ClassVar[int]
    MQTT_COUNTS_FIELD_NUMBER: _ClassVar[int]
    version: str
    pages: _containers.RepeatedCompositeFieldContainer[Part]
    mqtt_counts: MqttCounts
    def __init__(self, version: _Optional[str] = ..., pages: _Optional[_Iterable[_Union[Part, _Mapping]]] = ..., mqtt_counts: _Optional[_Union[MqttCounts, _Mapping]] = ...) -> None: ...

class MqttCounts(_message.Message):
    __slots__ = ("sessions", "retained_messages")
    SESSIONS_FIELD_NUMBER: _ClassVar[int]
    RETAINED_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    sessions: int
    retained_messages: int
    def __init__(self, sessions: _Optional[int] = ..., retained_messages: _Optional[int] = ...) -> None: ...

class Part(_message.Message):
    __slots__ = ("backup", "object_id", "start", "length", "crc32c")
    BACKUP_FIELD_NUMBER: _ClassVar[int]
    OBJECT_ID_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    LENGTH_FIELD_NUMBER: _ClassVar[int]
    CRC32C_FIELD_NUMBER: _ClassVar[int]
    backup: int
    object_id: int
    start: int
    length: int
    crc32c: int
    def __init__(self, backup: _Optional[int] = ..., object_id: _Optional[int] = ..., start: _Optional[int] = ..., length: _Optional[int] = ..., crc32c: _Optional[int] = ...) -> None: ...
