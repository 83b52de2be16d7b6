from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Action(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ACTION_UNSPECIFIED: _ClassVar[Action]
    ACTION_DECLARE: _ClassVar[Action]
    ACTION_UPDATE: _ClassVar[Action]
    ACTION_DELETE: _ClassVar[Action]
    ACTION_DELETE_IF_UNUSED: _ClassVar[Action]
    ACTION_FENCE: _ClassVar[Action]
ACTION_UNSPECIFIED: Action
ACTION_DECLARE: Action
ACTION_UPDATE: Action
ACTION_DELETE: Action
ACTION_DELETE_IF_UNUSED: Action
ACTION_FENCE: Action

class VirtualHost(_message.Message):
    __slots__ = ("name", "owner")
    NAME_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    name: str
    owner: str
    def __init__(self, name: _Optional[str] = ..., owner: _Optional[str] = ...) -> None: ...

class Exchange(_message.Message):
    __slots__ = ("vhost", "name", "type", "durable", "auto_delete", "internal", "arguments", "owner")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    DURABLE_FIELD_NUMBER: _ClassVar[int]
    AUTO_DELETE_FIELD_NUMBER: _ClassVar[int]
    INTERNAL_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    name: str
    type: str
    durable: bool
    auto_delete: bool
    internal: bool
    arguments: str
    owner: str
    def __init__(self, vhost: _Optional[str] = ..., name: _Optional[str] = ..., type: _Optional[str] = ..., durable: bool = ..., auto_delete: bool = ..., internal: bool = ..., arguments: _Optional[str] = ..., owner: _Optional[str] = ...) -> None: ...

class Queue(_message.Message):
    __slots__ = ("vhost", "name", "queue_id", "durable", "auto_delete", "arguments", "session", "node", "member", "was_consumed", "forward_to", "source_topic", "owner", "owner_roles", "push_end", "ends_when_empty", "fence")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    QUEUE_ID_FIELD_NUMBER: _ClassVar[int]
    DURABLE_FIELD_NUMBER: _ClassVar[int]
    AUTO_DELETE_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    WAS_CONSUMED_FIELD_NUMBER: _ClassVar[int]
    FORWARD_TO_FIELD_NUMBER: _ClassVar[int]
    SOURCE_TOPIC_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    OWNER_ROLES_FIELD_NUMBER: _ClassVar[int]
    PUSH_END_FIELD_NUMBER: _ClassVar[int]
    ENDS_WHEN_EMPTY_FIELD_NUMBER: _ClassVar[int]
    FENCE_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    name: str
    queue_id: int
    durable: bool
    auto_delete: bool
    arguments: str
    session: int
    node: int
    member: int
    was_consumed: bool
    forward_to: str
    source_topic: str
    owner: str
    owner_roles: _containers.RepeatedScalarFieldContainer[str]
    push_end: str
    ends_when_empty: bool
    fence: int
    def __init__(self, vhost: _Optional[str] = ..., name: _Optional[str] = ..., queue_id: _Optional[int] = ..., durable: bool = ..., auto_delete: bool = ..., arguments: _Optional[str] = ..., session: _Optional[int] = ..., node: _Optional[int] = ..., member: _Optional[int] = ..., was_consumed: bool = ..., forward_to: _Optional[str] = ..., source_topic: _Optional[str] = ..., owner: _Optional[str] = ..., owner_roles: _Optional[_Iterable[str]] = ..., push_end: _Optional[str] = ..., ends_when_empty: bool = ..., fence: _Optional[int] = ...) -> None: ...

class Binding(_message.Message):
    __slots__ = ("vhost", "source", "kind", "destination", "key", "arguments", "owner", "owner_roles", "stamp")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    DESTINATION_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    OWNER_ROLES_FIELD_NUMBER: _ClassVar[int]
    STAMP_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    source: str
    kind: str
    destination: str
    key: str
    arguments: str
    owner: str
    owner_roles: _containers.RepeatedScalarFieldContainer[str]
    stamp: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, vhost: _Optional[str] = ..., source: _Optional[str] = ..., kind: _Optional[str] = ..., destination: _Optional[str] = ..., key: _Optional[str] = ..., arguments: _Optional[str] = ..., owner: _Optional[str] = ..., owner_roles: _Optional[_Iterable[str]] = ..., stamp: _Optional[_Iterable[int]] = ...) -> None: ...

class Member(_message.Message):
    __slots__ = ("member", "node", "owner")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    member: int
    node: int
    owner: str
    def __init__(self, member: _Optional[int] = ..., node: _Optional[int] = ..., owner: _Optional[str] = ...) -> None: ...

class Leftover(_message.Message):
    __slots__ = ("stored_name", "queue_id", "has_topic", "owner")
    STORED_NAME_FIELD_NUMBER: _ClassVar[int]
    QUEUE_ID_FIELD_NUMBER: _ClassVar[int]
    HAS_TOPIC_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    stored_name: str
    queue_id: int
    has_topic: bool
    owner: str
    def __init__(self, stored_name: _Optional[str] = ..., queue_id: _Optional[int] = ..., has_topic: bool = ..., owner: _Optional[str] = ...) -> None: ...

class Entry(_message.Message):
    __slots__ = ("vhost", "exchange", "queue", "binding", "member", "leftover", "live_route")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    BINDING_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    LEFTOVER_FIELD_NUMBER: _ClassVar[int]
    LIVE_ROUTE_FIELD_NUMBER: _ClassVar[int]
    vhost: VirtualHost
    exchange: Exchange
    queue: Queue
    binding: Binding
    member: Member
    leftover: Leftover
    live_route: LiveRoute
    def __init__(self, vhost: _Optional[_Union[VirtualHost, _Mapping]] = ..., exchange: _Optional[_Union[Exchange, _Mapping]] = ..., queue: _Optional[_Union[Queue, _Mapping]] = ..., binding: _Optional[_Union[Binding, _Mapping]] = ..., member: _Optional[_Union[Member, _Mapping]] = ..., leftover: _Optional[_Union[Leftover, _Mapping]] = ..., live_route: _Optional[_Union[LiveRoute, _Mapping]] = ...) -> None: ...

class LiveRoute(_message.Message):
    __slots__ = ("vhost", "member", "kind", "key", "group", "node", "number", "subscribers", "owner")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIBERS_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    member: int
    kind: str
    key: str
    group: str
    node: int
    number: int
    subscribers: int
    owner: str
    def __init__(self, vhost: _Optional[str] = ..., member: _Optional[int] = ..., kind: _Optional[str] = ..., key: _Optional[str] = ..., group: _Optional[str] = ..., node: _Optional[int] = ..., number: _Optional[int] = ..., subscribers: _Optional[int] = ..., owner: _Optional[str] = ...) -> None: ...

class Change(_message.Message):
    __slots__ = ("previous", "version", "removed", "put", "rows")
    PREVIOUS_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    REMOVED_FIELD_NUMBER: _ClassVar[int]
    PUT_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    previous: int
    version: int
    removed: _containers.RepeatedScalarFieldContainer[bytes]
    put: _containers.RepeatedScalarFieldContainer[bytes]
    rows: RowsChange
    def __init__(self, previous: _Optional[int] = ..., version: _Optional[int] = ..., removed: _Optional[_Iterable[bytes]] = ..., put: _Optional[_Iterable[bytes]] = ..., rows: _Optional[_Union[RowsChange, _Mapping]] = ...) -> None: ...

class RowsChange(_message.Message):
    __slots__ = ("previous", "version", "numbers", "values")
    PREVIOUS_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    NUMBERS_FIELD_NUMBER: _ClassVar[int]
    VALUES_FIELD_NUMBER: _ClassVar[int]
    previous: int
    version: int
    numbers: _containers.RepeatedScalarFieldContainer[int]
    values: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, previous: _Optional[int] = ..., version: _Optional[int] = ..., numbers: _Optional[_Iterable[int]] = ..., values: _Optional[_Iterable[bytes]] = ...) -> None: ...

class Caller(_message.Message):
    __slots__ = ("member", "node", "epoch")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    member: int
    node: int
    epoch: int
    def __init__(self, member: _Optional[int] = ..., node: _Optional[int] = ..., epoch: _Optional[int] = ...) -> None: ...

class FollowRequest(_message.Message):
    __slots__ = ("caller", "version", "waits", "is_disk_full")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    WAITS_FIELD_NUMBER: _ClassVar[int]
    IS_DISK_FULL_FIELD_NUMBER: _ClassVar[int]
    caller: Caller
    version: int
    waits: bool
    is_disk_full: bool
    def __init__(self, caller: _Optional[_Union[Caller, _Mapping]] = ..., version: _Optional[int] = ..., waits: bool = ..., is_disk_full: bool = ...) -> None: ...

class FollowResponse(_message.Message):
    __slots__ = ("changes", "snapshot", "full_nodes", "nodes_with_room")
    CHANGES_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    FULL_NODES_FIELD_NUMBER: _ClassVar[int]
    NODES_WITH_ROOM_FIELD_NUMBER: _ClassVar[int]
    changes: _containers.RepeatedCompositeFieldContainer[Change]
    snapshot: bytes
    full_nodes: _containers.RepeatedScalarFieldContainer[int]
    nodes_with_room: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, changes: _Optional[_Iterable[_Union[Change, _Mapping]]] = ..., snapshot: _Optional[bytes] = ..., full_nodes: _Optional[_Iterable[int]] = ..., nodes_with_room: _Optional[_Iterable[int]] = ...) -> None: ...

class Command(_message.Message):
    __slots__ = ("caller", "action", "entry")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    ACTION_FIELD_NUMBER: _ClassVar[int]
    ENTRY_FIELD_NUMBER: _ClassVar[int]
    caller: Caller
    action: Action
    entry: bytes
    def __init__(self, caller: _Optional[_Union[Caller, _Mapping]] = ..., action: _Optional[_Union[Action, str]] = ..., entry: _Optional[bytes] = ...) -> None: ...

class Outcome(_message.Message):
    __slots__ = ("version", "changed")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    CHANGED_FIELD_NUMBER: _ClassVar[int]
    version: int
    changed: bool
    def __init__(self, version: _Optional[int] = ..., changed: bool = ...) -> None: ...
