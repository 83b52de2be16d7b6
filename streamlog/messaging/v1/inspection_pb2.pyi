from streamlog.queues.v1 import owner_pb2 as _owner_pb2
from streamlog.v1 import messaging_service_pb2 as _messaging_service_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class InspectRequest(_message.Message):
    __slots__ = ("queues", "connections", "consumers", "close", "caller")
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    CONNECTIONS_FIELD_NUMBER: _ClassVar[int]
    CONSUMERS_FIELD_NUMBER: _ClassVar[int]
    CLOSE_FIELD_NUMBER: _ClassVar[int]
    CALLER_FIELD_NUMBER: _ClassVar[int]
    queues: _containers.RepeatedScalarFieldContainer[str]
    connections: _messaging_service_pb2.ListConnectionsRequest
    consumers: _messaging_service_pb2.ListConsumersRequest
    close: _messaging_service_pb2.CloseConnectionRequest
    caller: _owner_pb2.Owner
    def __init__(self, queues: _Optional[_Iterable[str]] = ..., connections: _Optional[_Union[_messaging_service_pb2.ListConnectionsRequest, _Mapping]] = ..., consumers: _Optional[_Union[_messaging_service_pb2.ListConsumersRequest, _Mapping]] = ..., close: _Optional[_Union[_messaging_service_pb2.CloseConnectionRequest, _Mapping]] = ..., caller: _Optional[_Union[_owner_pb2.Owner, _Mapping]] = ...) -> None: ...

class InspectResponse(_message.Message):
    __slots__ = ("queues", "connections", "consumers", "close")
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    CONNECTIONS_FIELD_NUMBER: _ClassVar[int]
    CONSUMERS_FIELD_NUMBER: _ClassVar[int]
    CLOSE_FIELD_NUMBER: _ClassVar[int]
    queues: _containers.RepeatedCompositeFieldContainer[_messaging_service_pb2.MessagingQueueSummary]
    connections: _messaging_service_pb2.ListConnectionsResponse
    consumers: _messaging_service_pb2.ListConsumersResponse
    close: _messaging_service_pb2.CloseConnectionResponse
    def __init__(self, queues: _Optional[_Iterable[_Union[_messaging_service_pb2.MessagingQueueSummary, _Mapping]]] = ..., connections: _Optional[_Union[_messaging_service_pb2.ListConnectionsResponse, _Mapping]] = ..., consumers: _Optional[_Union[_messaging_service_pb2.ListConsumersResponse, _Mapping]] = ..., close: _Optional[_Union[_messaging_service_pb2.CloseConnectionResponse, _Mapping]] = ...) -> None: ...
