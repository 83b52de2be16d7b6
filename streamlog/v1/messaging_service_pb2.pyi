from streamlog.v1 import error_pb2 as _error_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class VirtualHostSummary(_message.Message):
    __slots__ = ("name", "exchanges", "queues", "bindings")
    NAME_FIELD_NUMBER: _ClassVar[int]
    EXCHANGES_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    BINDINGS_FIELD_NUMBER: _ClassVar[int]
    name: str
    exchanges: int
    queues: int
    bindings: int
    def __init__(self, name: _Optional[str] = ..., exchanges: _Optional[int] = ..., queues: _Optional[int] = ..., bindings: _Optional[int] = ...) -> None: ...

class ExchangeSummary(_message.Message):
    __slots__ = ("vhost", "name", "type", "durable", "auto_delete", "internal", "arguments_json", "owner", "bindings", "problems", "delayed")
    class ProblemsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    VHOST_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    DURABLE_FIELD_NUMBER: _ClassVar[int]
    AUTO_DELETE_FIELD_NUMBER: _ClassVar[int]
    INTERNAL_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_JSON_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    BINDINGS_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    DELAYED_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    name: str
    type: str
    durable: bool
    auto_delete: bool
    internal: bool
    arguments_json: str
    owner: str
    bindings: int
    problems: _containers.ScalarMap[str, str]
    delayed: int
    def __init__(self, vhost: _Optional[str] = ..., name: _Optional[str] = ..., type: _Optional[str] = ..., durable: bool = ..., auto_delete: bool = ..., internal: bool = ..., arguments_json: _Optional[str] = ..., owner: _Optional[str] = ..., bindings: _Optional[int] = ..., problems: _Optional[_Mapping[str, str]] = ..., delayed: _Optional[int] = ...) -> None: ...

class MessagingQueueSummary(_message.Message):
    __slots__ = ("vhost", "name", "durable", "auto_delete", "arguments_json", "owner", "exclusive_to", "topic", "node_id", "ready", "unacknowledged", "consumers", "problems")
    class ProblemsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    VHOST_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    DURABLE_FIELD_NUMBER: _ClassVar[int]
    AUTO_DELETE_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_JSON_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    EXCLUSIVE_TO_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    READY_FIELD_NUMBER: _ClassVar[int]
    UNACKNOWLEDGED_FIELD_NUMBER: _ClassVar[int]
    CONSUMERS_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    name: str
    durable: bool
    auto_delete: bool
    arguments_json: str
    owner: str
    exclusive_to: str
    topic: str
    node_id: int
    ready: int
    unacknowledged: int
    consumers: int
    problems: _containers.ScalarMap[str, str]
    def __init__(self, vhost: _Optional[str] = ..., name: _Optional[str] = ..., durable: bool = ..., auto_delete: bool = ..., arguments_json: _Optional[str] = ..., owner: _Optional[str] = ..., exclusive_to: _Optional[str] = ..., topic: _Optional[str] = ..., node_id: _Optional[int] = ..., ready: _Optional[int] = ..., unacknowledged: _Optional[int] = ..., consumers: _Optional[int] = ..., problems: _Optional[_Mapping[str, str]] = ...) -> None: ...

class BindingDefinition(_message.Message):
    __slots__ = ("vhost", "source", "source_kind", "destination", "destination_kind", "key", "arguments_json")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    SOURCE_KIND_FIELD_NUMBER: _ClassVar[int]
    DESTINATION_FIELD_NUMBER: _ClassVar[int]
    DESTINATION_KIND_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_JSON_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    source: str
    source_kind: str
    destination: str
    destination_kind: str
    key: str
    arguments_json: str
    def __init__(self, vhost: _Optional[str] = ..., source: _Optional[str] = ..., source_kind: _Optional[str] = ..., destination: _Optional[str] = ..., destination_kind: _Optional[str] = ..., key: _Optional[str] = ..., arguments_json: _Optional[str] = ...) -> None: ...

class BindingSummary(_message.Message):
    __slots__ = ("binding", "owner", "problems")
    class ProblemsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    BINDING_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    binding: BindingDefinition
    owner: str
    problems: _containers.ScalarMap[str, str]
    def __init__(self, binding: _Optional[_Union[BindingDefinition, _Mapping]] = ..., owner: _Optional[str] = ..., problems: _Optional[_Mapping[str, str]] = ...) -> None: ...

class ConnectionSummary(_message.Message):
    __slots__ = ("connection_id", "node_id", "vhost", "user", "address", "protocol", "name", "client", "opened_at_ms", "channels", "consumers", "unacknowledged", "blocked_ms", "blocked_reason")
    CONNECTION_ID_FIELD_NUMBER: _ClassVar[int]
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    VHOST_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    CLIENT_FIELD_NUMBER: _ClassVar[int]
    OPENED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    CHANNELS_FIELD_NUMBER: _ClassVar[int]
    CONSUMERS_FIELD_NUMBER: _ClassVar[int]
    UNACKNOWLEDGED_FIELD_NUMBER: _ClassVar[int]
    BLOCKED_MS_FIELD_NUMBER: _ClassVar[int]
    BLOCKED_REASON_FIELD_NUMBER: _ClassVar[int]
    connection_id: str
    node_id: int
    vhost: str
    user: str
    address: str
    protocol: str
    name: str
    client: str
    opened_at_ms: int
    channels: int
    consumers: int
    unacknowledged: int
    blocked_ms: int
    blocked_reason: str
    def __init__(self, connection_id: _Optional[str] = ..., node_id: _Optional[int] = ..., vhost: _Optional[str] = ..., user: _Optional[str] = ..., address: _Optional[str] = ..., protocol: _Optional[str] = ..., name: _Optional[str] = ..., client: _Optional[str] = ..., opened_at_ms: _Optional[int] = ..., channels: _Optional[int] = ..., consumers: _Optional[int] = ..., unacknowledged: _Optional[int] = ..., blocked_ms: _Optional[int] = ..., blocked_reason: _Optional[str] = ...) -> None: ...

class ConsumerSummary(_message.Message):
    __slots__ = ("vhost", "queue", "tag", "connection_id", "user", "prefetch", "unacknowledged", "auto_ack", "exclusive", "priority")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    TAG_FIELD_NUMBER: _ClassVar[int]
    CONNECTION_ID_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    PREFETCH_FIELD_NUMBER: _ClassVar[int]
    UNACKNOWLEDGED_FIELD_NUMBER: _ClassVar[int]
    AUTO_ACK_FIELD_NUMBER: _ClassVar[int]
    EXCLUSIVE_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    queue: str
    tag: str
    connection_id: str
    user: str
    prefetch: int
    unacknowledged: int
    auto_ack: bool
    exclusive: bool
    priority: int
    def __init__(self, vhost: _Optional[str] = ..., queue: _Optional[str] = ..., tag: _Optional[str] = ..., connection_id: _Optional[str] = ..., user: _Optional[str] = ..., prefetch: _Optional[int] = ..., unacknowledged: _Optional[int] = ..., auto_ack: bool = ..., exclusive: bool = ..., priority: _Optional[int] = ...) -> None: ...

class DescribeMessagingRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class DescribeMessagingResponse(_message.Message):
    __slots__ = ("entries", "entries_max", "stored_queues", "stored_queues_max")
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_MAX_FIELD_NUMBER: _ClassVar[int]
    STORED_QUEUES_FIELD_NUMBER: _ClassVar[int]
    STORED_QUEUES_MAX_FIELD_NUMBER: _ClassVar[int]
    entries: int
    entries_max: int
    stored_queues: int
    stored_queues_max: int
    def __init__(self, entries: _Optional[int] = ..., entries_max: _Optional[int] = ..., stored_queues: _Optional[int] = ..., stored_queues_max: _Optional[int] = ...) -> None: ...

class ListVirtualHostsRequest(_message.Message):
    __slots__ = ("page_size", "page_token")
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    page_size: int
    page_token: str
    def __init__(self, page_size: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class ListVirtualHostsResponse(_message.Message):
    __slots__ = ("virtual_hosts", "next_page_token")
    VIRTUAL_HOSTS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    virtual_hosts: _containers.RepeatedCompositeFieldContainer[VirtualHostSummary]
    next_page_token: str
    def __init__(self, virtual_hosts: _Optional[_Iterable[_Union[VirtualHostSummary, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class CreateVirtualHostRequest(_message.Message):
    __slots__ = ("vhost",)
    VHOST_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    def __init__(self, vhost: _Optional[str] = ...) -> None: ...

class CreateVirtualHostResponse(_message.Message):
    __slots__ = ("created",)
    CREATED_FIELD_NUMBER: _ClassVar[int]
    created: bool
    def __init__(self, created: bool = ...) -> None: ...

class DeleteVirtualHostRequest(_message.Message):
    __slots__ = ("vhost",)
    VHOST_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    def __init__(self, vhost: _Optional[str] = ...) -> None: ...

class DeleteVirtualHostResponse(_message.Message):
    __slots__ = ("deleted",)
    DELETED_FIELD_NUMBER: _ClassVar[int]
    deleted: bool
    def __init__(self, deleted: bool = ...) -> None: ...

class ListExchangesRequest(_message.Message):
    __slots__ = ("page_size", "page_token", "vhost", "name")
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    VHOST_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    page_size: int
    page_token: str
    vhost: str
    name: str
    def __init__(self, page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., vhost: _Optional[str] = ..., name: _Optional[str] = ...) -> None: ...

class ListExchangesResponse(_message.Message):
    __slots__ = ("exchanges", "next_page_token")
    EXCHANGES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    exchanges: _containers.RepeatedCompositeFieldContainer[ExchangeSummary]
    next_page_token: str
    def __init__(self, exchanges: _Optional[_Iterable[_Union[ExchangeSummary, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class DeclareExchangeRequest(_message.Message):
    __slots__ = ("vhost", "name", "type", "durable", "auto_delete", "internal", "arguments_json")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    DURABLE_FIELD_NUMBER: _ClassVar[int]
    AUTO_DELETE_FIELD_NUMBER: _ClassVar[int]
    INTERNAL_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_JSON_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    name: str
    type: str
    durable: bool
    auto_delete: bool
    internal: bool
    arguments_json: str
    def __init__(self, vhost: _Optional[str] = ..., name: _Optional[str] = ..., type: _Optional[str] = ..., durable: bool = ..., auto_delete: bool = ..., internal: bool = ..., arguments_json: _Optional[str] = ...) -> None: ...

class DeclareExchangeResponse(_message.Message):
    __slots__ = ("created",)
    CREATED_FIELD_NUMBER: _ClassVar[int]
    created: bool
    def __init__(self, created: bool = ...) -> None: ...

class DeleteExchangeRequest(_message.Message):
    __slots__ = ("vhost", "name", "if_unused")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    IF_UNUSED_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    name: str
    if_unused: bool
    def __init__(self, vhost: _Optional[str] = ..., name: _Optional[str] = ..., if_unused: bool = ...) -> None: ...

class DeleteExchangeResponse(_message.Message):
    __slots__ = ("deleted",)
    DELETED_FIELD_NUMBER: _ClassVar[int]
    deleted: bool
    def __init__(self, deleted: bool = ...) -> None: ...

class ListMessagingQueuesRequest(_message.Message):
    __slots__ = ("page_size", "page_token", "vhost", "name")
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    VHOST_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    page_size: int
    page_token: str
    vhost: str
    name: str
    def __init__(self, page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., vhost: _Optional[str] = ..., name: _Optional[str] = ...) -> None: ...

class ListMessagingQueuesResponse(_message.Message):
    __slots__ = ("queues", "next_page_token")
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    queues: _containers.RepeatedCompositeFieldContainer[MessagingQueueSummary]
    next_page_token: str
    def __init__(self, queues: _Optional[_Iterable[_Union[MessagingQueueSummary, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class DeclareMessagingQueueRequest(_message.Message):
    __slots__ = ("vhost", "name", "durable", "auto_delete", "arguments_json")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    DURABLE_FIELD_NUMBER: _ClassVar[int]
    AUTO_DELETE_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_JSON_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    name: str
    durable: bool
    auto_delete: bool
    arguments_json: str
    def __init__(self, vhost: _Optional[str] = ..., name: _Optional[str] = ..., durable: bool = ..., auto_delete: bool = ..., arguments_json: _Optional[str] = ...) -> None: ...

class DeclareMessagingQueueResponse(_message.Message):
    __slots__ = ("created",)
    CREATED_FIELD_NUMBER: _ClassVar[int]
    created: bool
    def __init__(self, created: bool = ...) -> None: ...

class PurgeMessagingQueueRequest(_message.Message):
    __slots__ = ("vhost", "name")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    name: str
    def __init__(self, vhost: _Optional[str] = ..., name: _Optional[str] = ...) -> None: ...

class PurgeMessagingQueueResponse(_message.Message):
    __slots__ = ("messages",)
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    messages: int
    def __init__(self, messages: _Optional[int] = ...) -> None: ...

class DeleteMessagingQueueRequest(_message.Message):
    __slots__ = ("vhost", "name", "if_unused", "if_empty")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    IF_UNUSED_FIELD_NUMBER: _ClassVar[int]
    IF_EMPTY_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    name: str
    if_unused: bool
    if_empty: bool
    def __init__(self, vhost: _Optional[str] = ..., name: _Optional[str] = ..., if_unused: bool = ..., if_empty: bool = ...) -> None: ...

class DeleteMessagingQueueResponse(_message.Message):
    __slots__ = ("messages",)
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    messages: int
    def __init__(self, messages: _Optional[int] = ...) -> None: ...

class ListBindingsRequest(_message.Message):
    __slots__ = ("page_size", "page_token", "vhost", "kind", "name")
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    VHOST_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    page_size: int
    page_token: str
    vhost: str
    kind: str
    name: str
    def __init__(self, page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., vhost: _Optional[str] = ..., kind: _Optional[str] = ..., name: _Optional[str] = ...) -> None: ...

class ListBindingsResponse(_message.Message):
    __slots__ = ("bindings", "next_page_token")
    BINDINGS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    bindings: _containers.RepeatedCompositeFieldContainer[BindingSummary]
    next_page_token: str
    def __init__(self, bindings: _Optional[_Iterable[_Union[BindingSummary, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class DeclareBindingRequest(_message.Message):
    __slots__ = ("binding",)
    BINDING_FIELD_NUMBER: _ClassVar[int]
    binding: BindingDefinition
    def __init__(self, binding: _Optional[_Union[BindingDefinition, _Mapping]] = ...) -> None: ...

class DeclareBindingResponse(_message.Message):
    __slots__ = ("created",)
    CREATED_FIELD_NUMBER: _ClassVar[int]
    created: bool
    def __init__(self, created: bool = ...) -> None: ...

class DeleteBindingRequest(_message.Message):
    __slots__ = ("binding",)
    BINDING_FIELD_NUMBER: _ClassVar[int]
    binding: BindingDefinition
    def __init__(self, binding: _Optional[_Union[BindingDefinition, _Mapping]] = ...) -> None: ...

class DeleteBindingResponse(_message.Message):
    __slots__ = ("deleted",)
    DELETED_FIELD_NUMBER: _ClassVar[int]
    deleted: bool
    def __init__(self, deleted: bool = ...) -> None: ...

class ListConnectionsRequest(_message.Message):
    __slots__ = ("page_size", "page_token", "vhost")
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    VHOST_FIELD_NUMBER: _ClassVar[int]
    page_size: int
    page_token: str
    vhost: str
    def __init__(self, page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., vhost: _Optional[str] = ...) -> None: ...

class ListConnectionsResponse(_message.Message):
    __slots__ = ("connections", "next_page_token", "unreachable_node_ids")
    CONNECTIONS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    UNREACHABLE_NODE_IDS_FIELD_NUMBER: _ClassVar[int]
    connections: _containers.RepeatedCompositeFieldContainer[ConnectionSummary]
    next_page_token: str
    unreachable_node_ids: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, connections: _Optional[_Iterable[_Union[ConnectionSummary, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., unreachable_node_ids: _Optional[_Iterable[int]] = ...) -> None: ...

class CloseConnectionRequest(_message.Message):
    __slots__ = ("connection_id", "reason")
    CONNECTION_ID_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    connection_id: str
    reason: str
    def __init__(self, connection_id: _Optional[str] = ..., reason: _Optional[str] = ...) -> None: ...

class CloseConnectionResponse(_message.Message):
    __slots__ = ("closed",)
    CLOSED_FIELD_NUMBER: _ClassVar[int]
    closed: bool
    def __init__(self, closed: bool = ...) -> None: ...

class ListConsumersRequest(_message.Message):
    __slots__ = ("page_size", "page_token", "vhost", "queue")
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    VHOST_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    page_size: int
    page_token: str
    vhost: str
    queue: str
    def __init__(self, page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., vhost: _Optional[str] = ..., queue: _Optional[str] = ...) -> None: ...

class ListConsumersResponse(_message.Message):
    __slots__ = ("consumers", "next_page_token", "unreachable_node_ids")
    CONSUMERS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    UNREACHABLE_NODE_IDS_FIELD_NUMBER: _ClassVar[int]
    consumers: _containers.RepeatedCompositeFieldContainer[ConsumerSummary]
    next_page_token: str
    unreachable_node_ids: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, consumers: _Optional[_Iterable[_Union[ConsumerSummary, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., unreachable_node_ids: _Optional[_Iterable[int]] = ...) -> None: ...

class PublishMessageRequest(_message.Message):
    __slots__ = ("vhost", "exchange", "routing_key", "properties_json", "body")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    ROUTING_KEY_FIELD_NUMBER: _ClassVar[int]
    PROPERTIES_JSON_FIELD_NUMBER: _ClassVar[int]
    BODY_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    exchange: str
    routing_key: str
    properties_json: str
    body: bytes
    def __init__(self, vhost: _Optional[str] = ..., exchange: _Optional[str] = ..., routing_key: _Optional[str] = ..., properties_json: _Optional[str] = ..., body: _Optional[bytes] = ...) -> None: ...

class PublishMessageResponse(_message.Message):
    __slots__ = ("routed", "refusal")
    ROUTED_FIELD_NUMBER: _ClassVar[int]
    REFUSAL_FIELD_NUMBER: _ClassVar[int]
    routed: bool
    refusal: _error_pb2.Error
    def __init__(self, routed: bool = ..., refusal: _Optional[_Union[_error_pb2.Error, _Mapping]] = ...) -> None: ...

class TakeMessagesRequest(_message.Message):
    __slots__ = ("vhost", "queue", "count", "then")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    THEN_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    queue: str
    count: int
    then: str
    def __init__(self, vhost: _Optional[str] = ..., queue: _Optional[str] = ..., count: _Optional[int] = ..., then: _Optional[str] = ...) -> None: ...

class TakenMessage(_message.Message):
    __slots__ = ("exchange", "routing_key", "properties_json", "body", "redelivered", "messages_left")
    EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    ROUTING_KEY_FIELD_NUMBER: _ClassVar[int]
    PROPERTIES_JSON_FIELD_NUMBER: _ClassVar[int]
    BODY_FIELD_NUMBER: _ClassVar[int]
    REDELIVERED_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_LEFT_FIELD_NUMBER: _ClassVar[int]
    exchange: str
    routing_key: str
    properties_json: str
    body: bytes
    redelivered: bool
    messages_left: int
    def __init__(self, exchange: _Optional[str] = ..., routing_key: _Optional[str] = ..., properties_json: _Optional[str] = ..., body: _Optional[bytes] = ..., redelivered: bool = ..., messages_left: _Optional[int] = ...) -> None: ...

class TakeMessagesResponse(_message.Message):
    __slots__ = ("messages",)
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedCompositeFieldContainer[TakenMessage]
    def __init__(self, messages: _Optional[_Iterable[_Union[TakenMessage, _Mapping]]] = ...) -> None: ...
