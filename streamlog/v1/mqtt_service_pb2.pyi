from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class MqttSessionSummary(_message.Message):
    __slots__ = ("vhost", "user", "client_id", "state", "subscriptions", "waiting", "in_flight", "size_bytes", "dropped", "expiry_ms", "expires_at_ms", "will_topic", "node_id", "partition")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ID_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTIONS_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    IN_FLIGHT_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    EXPIRY_MS_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    WILL_TOPIC_FIELD_NUMBER: _ClassVar[int]
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    user: str
    client_id: str
    state: str
    subscriptions: _containers.RepeatedCompositeFieldContainer[MqttSubscriptionSummary]
    waiting: int
    in_flight: int
    size_bytes: int
    dropped: int
    expiry_ms: int
    expires_at_ms: int
    will_topic: str
    node_id: int
    partition: str
    def __init__(self, vhost: _Optional[str] = ..., user: _Optional[str] = ..., client_id: _Optional[str] = ..., state: _Optional[str] = ..., subscriptions: _Optional[_Iterable[_Union[MqttSubscriptionSummary, _Mapping]]] = ..., waiting: _Optional[int] = ..., in_flight: _Optional[int] = ..., size_bytes: _Optional[int] = ..., dropped: _Optional[int] = ..., expiry_ms: _Optional[int] = ..., expires_at_ms: _Optional[int] = ..., will_topic: _Optional[str] = ..., node_id: _Optional[int] = ..., partition: _Optional[str] = ...) -> None: ...

class MqttSubscriptionSummary(_message.Message):
    __slots__ = ("topic_filter", "qos")
    TOPIC_FILTER_FIELD_NUMBER: _ClassVar[int]
    QOS_FIELD_NUMBER: _ClassVar[int]
    topic_filter: str
    qos: int
    def __init__(self, topic_filter: _Optional[str] = ..., qos: _Optional[int] = ...) -> None: ...

class RetainedMessageSummary(_message.Message):
    __slots__ = ("vhost", "topic", "qos", "size_bytes", "payload", "client_id", "expires_at_ms")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    QOS_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ID_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    topic: str
    qos: int
    size_bytes: int
    payload: bytes
    client_id: str
    expires_at_ms: int
    def __init__(self, vhost: _Optional[str] = ..., topic: _Optional[str] = ..., qos: _Optional[int] = ..., size_bytes: _Optional[int] = ..., payload: _Optional[bytes] = ..., client_id: _Optional[str] = ..., expires_at_ms: _Optional[int] = ...) -> None: ...

class DescribeMqttRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class DescribeMqttResponse(_message.Message):
    __slots__ = ("sessions", "retained", "used", "limits", "unforwarded", "problems")
    class UsedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    class LimitsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    SESSIONS_FIELD_NUMBER: _ClassVar[int]
    RETAINED_FIELD_NUMBER: _ClassVar[int]
    USED_FIELD_NUMBER: _ClassVar[int]
    LIMITS_FIELD_NUMBER: _ClassVar[int]
    UNFORWARDED_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    sessions: int
    retained: int
    used: _containers.ScalarMap[str, int]
    limits: _containers.ScalarMap[str, int]
    unforwarded: int
    problems: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, sessions: _Optional[int] = ..., retained: _Optional[int] = ..., used: _Optional[_Mapping[str, int]] = ..., limits: _Optional[_Mapping[str, int]] = ..., unforwarded: _Optional[int] = ..., problems: _Optional[_Iterable[str]] = ...) -> None: ...

class ListMqttSessionsRequest(_message.Message):
    __slots__ = ("page_size", "page_token", "vhost", "user", "client_id", "only_full")
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    VHOST_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ID_FIELD_NUMBER: _ClassVar[int]
    ONLY_FULL_FIELD_NUMBER: _ClassVar[int]
    page_size: int
    page_token: str
    vhost: str
    user: str
    client_id: str
    only_full: bool
    def __init__(self, page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., vhost: _Optional[str] = ..., user: _Optional[str] = ..., client_id: _Optional[str] = ..., only_full: bool = ...) -> None: ...

class ListMqttSessionsResponse(_message.Message):
    __slots__ = ("sessions", "next_page_token")
    SESSIONS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    sessions: _containers.RepeatedCompositeFieldContainer[MqttSessionSummary]
    next_page_token: str
    def __init__(self, sessions: _Optional[_Iterable[_Union[MqttSessionSummary, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class DeleteMqttSessionRequest(_message.Message):
    __slots__ = ("vhost", "user", "client_id")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ID_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    user: str
    client_id: str
    def __init__(self, vhost: _Optional[str] = ..., user: _Optional[str] = ..., client_id: _Optional[str] = ...) -> None: ...

class DeleteMqttSessionResponse(_message.Message):
    __slots__ = ("deleted",)
    DELETED_FIELD_NUMBER: _ClassVar[int]
    deleted: bool
    def __init__(self, deleted: bool = ...) -> None: ...

class ListRetainedMessagesRequest(_message.Message):
    __slots__ = ("page_size", "page_token", "vhost", "topic_filter", "payload_bytes")
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    VHOST_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FILTER_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_BYTES_FIELD_NUMBER: _ClassVar[int]
    page_size: int
    page_token: str
    vhost: str
    topic_filter: str
    payload_bytes: int
    def __init__(self, page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., vhost: _Optional[str] = ..., topic_filter: _Optional[str] = ..., payload_bytes: _Optional[int] = ...) -> None: ...

class ListRetainedMessagesResponse(_message.Message):
    __slots__ = ("messages", "next_page_token")
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedCompositeFieldContainer[RetainedMessageSummary]
    next_page_token: str
    def __init__(self, messages: _Optional[_Iterable[_Union[RetainedMessageSummary, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class DeleteRetainedMessagesRequest(_message.Message):
    __slots__ = ("vhost", "topic_filter", "validate_only")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FILTER_FIELD_NUMBER: _ClassVar[int]
    VALIDATE_ONLY_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    topic_filter: str
    validate_only: bool
    def __init__(self, vhost: _Optional[str] = ..., topic_filter: _Optional[str] = ..., validate_only: bool = ...) -> None: ...

class DeleteRetainedMessagesResponse(_message.Message):
    __slots__ = ("messages",)
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    messages: int
    def __init__(self, messages: _Optional[int] = ...) -> None: ...
