from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Row(_message.Message):
    __slots__ = ("message", "session", "group", "subscription", "copy", "retained", "receipt", "forward", "sender", "commit", "chunk", "spread")
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    COPY_FIELD_NUMBER: _ClassVar[int]
    RETAINED_FIELD_NUMBER: _ClassVar[int]
    RECEIPT_FIELD_NUMBER: _ClassVar[int]
    FORWARD_FIELD_NUMBER: _ClassVar[int]
    SENDER_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    CHUNK_FIELD_NUMBER: _ClassVar[int]
    SPREAD_FIELD_NUMBER: _ClassVar[int]
    message: MessageRow
    session: SessionRow
    group: GroupRow
    subscription: SubscriptionRow
    copy: CopyRow
    retained: RetainedRow
    receipt: ReceiptRow
    forward: ForwardRow
    sender: SenderRow
    commit: CommitRow
    chunk: ChunkRow
    spread: SpreadRow
    def __init__(self, message: _Optional[_Union[MessageRow, _Mapping]] = ..., session: _Optional[_Union[SessionRow, _Mapping]] = ..., group: _Optional[_Union[GroupRow, _Mapping]] = ..., subscription: _Optional[_Union[SubscriptionRow, _Mapping]] = ..., copy: _Optional[_Union[CopyRow, _Mapping]] = ..., retained: _Optional[_Union[RetainedRow, _Mapping]] = ..., receipt: _Optional[_Union[ReceiptRow, _Mapping]] = ..., forward: _Optional[_Union[ForwardRow, _Mapping]] = ..., sender: _Optional[_Union[SenderRow, _Mapping]] = ..., commit: _Optional[_Union[CommitRow, _Mapping]] = ..., chunk: _Optional[_Union[ChunkRow, _Mapping]] = ..., spread: _Optional[_Union[SpreadRow, _Mapping]] = ...) -> None: ...

class MessageRow(_message.Message):
    __slots__ = ("record", "expires_at_ms", "publisher", "follows_refusal")
    RECORD_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    PUBLISHER_FIELD_NUMBER: _ClassVar[int]
    FOLLOWS_REFUSAL_FIELD_NUMBER: _ClassVar[int]
    record: bytes
    expires_at_ms: int
    publisher: int
    follows_refusal: bool
    def __init__(self, record: _Optional[bytes] = ..., expires_at_ms: _Optional[int] = ..., publisher: _Optional[int] = ..., follows_refusal: bool = ...) -> None: ...

class SessionRow(_message.Message):
    __slots__ = ("vhost", "user", "client_id", "roles", "member", "connection", "connected_at_ms", "left_at_ms", "expiry_s", "receive_max", "will", "will_delay_s", "dropped", "guest_key", "ticket", "has_refusal", "is_nearby", "restored_to")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ID_FIELD_NUMBER: _ClassVar[int]
    ROLES_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    CONNECTION_FIELD_NUMBER: _ClassVar[int]
    CONNECTED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    LEFT_AT_MS_FIELD_NUMBER: _ClassVar[int]
    EXPIRY_S_FIELD_NUMBER: _ClassVar[int]
    RECEIVE_MAX_FIELD_NUMBER: _ClassVar[int]
    WILL_FIELD_NUMBER: _ClassVar[int]
    WILL_DELAY_S_FIELD_NUMBER: _ClassVar[int]
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    GUEST_KEY_FIELD_NUMBER: _ClassVar[int]
    TICKET_FIELD_NUMBER: _ClassVar[int]
    HAS_REFUSAL_FIELD_NUMBER: _ClassVar[int]
    IS_NEARBY_FIELD_NUMBER: _ClassVar[int]
    RESTORED_TO_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    user: str
    client_id: str
    roles: _containers.RepeatedScalarFieldContainer[str]
    member: int
    connection: int
    connected_at_ms: int
    left_at_ms: int
    expiry_s: int
    receive_max: int
    will: bytes
    will_delay_s: int
    dropped: int
    guest_key: int
    ticket: int
    has_refusal: bool
    is_nearby: bool
    restored_to: int
    def __init__(self, vhost: _Optional[str] = ..., user: _Optional[str] = ..., client_id: _Optional[str] = ..., roles: _Optional[_Iterable[str]] = ..., member: _Optional[int] = ..., connection: _Optional[int] = ..., connected_at_ms: _Optional[int] = ..., left_at_ms: _Optional[int] = ..., expiry_s: _Optional[int] = ..., receive_max: _Optional[int] = ..., will: _Optional[bytes] = ..., will_delay_s: _Optional[int] = ..., dropped: _Optional[int] = ..., guest_key: _Optional[int] = ..., ticket: _Optional[int] = ..., has_refusal: bool = ..., is_nearby: bool = ..., restored_to: _Optional[int] = ...) -> None: ...

class GroupRow(_message.Message):
    __slots__ = ("vhost", "user", "name", "pattern", "dropped", "restored_to")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    PATTERN_FIELD_NUMBER: _ClassVar[int]
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    RESTORED_TO_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    user: str
    name: str
    pattern: str
    dropped: int
    restored_to: int
    def __init__(self, vhost: _Optional[str] = ..., user: _Optional[str] = ..., name: _Optional[str] = ..., pattern: _Optional[str] = ..., dropped: _Optional[int] = ..., restored_to: _Optional[int] = ...) -> None: ...

class SubscriptionRow(_message.Message):
    __slots__ = ("session", "pattern", "group", "qos", "no_local", "retain_as_published", "identifier")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    PATTERN_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    QOS_FIELD_NUMBER: _ClassVar[int]
    NO_LOCAL_FIELD_NUMBER: _ClassVar[int]
    RETAIN_AS_PUBLISHED_FIELD_NUMBER: _ClassVar[int]
    IDENTIFIER_FIELD_NUMBER: _ClassVar[int]
    session: int
    pattern: str
    group: str
    qos: int
    no_local: bool
    retain_as_published: bool
    identifier: int
    def __init__(self, session: _Optional[int] = ..., pattern: _Optional[str] = ..., group: _Optional[str] = ..., qos: _Optional[int] = ..., no_local: bool = ..., retain_as_published: bool = ..., identifier: _Optional[int] = ...) -> None: ...

class CopyRow(_message.Message):
    __slots__ = ("mailbox", "message", "qos", "retain", "identifiers", "origin", "packet_id", "is_released")
    MAILBOX_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    QOS_FIELD_NUMBER: _ClassVar[int]
    RETAIN_FIELD_NUMBER: _ClassVar[int]
    IDENTIFIERS_FIELD_NUMBER: _ClassVar[int]
    ORIGIN_FIELD_NUMBER: _ClassVar[int]
    PACKET_ID_FIELD_NUMBER: _ClassVar[int]
    IS_RELEASED_FIELD_NUMBER: _ClassVar[int]
    mailbox: int
    message: int
    qos: int
    retain: bool
    identifiers: _containers.RepeatedScalarFieldContainer[int]
    origin: int
    packet_id: int
    is_released: bool
    def __init__(self, mailbox: _Optional[int] = ..., message: _Optional[int] = ..., qos: _Optional[int] = ..., retain: bool = ..., identifiers: _Optional[_Iterable[int]] = ..., origin: _Optional[int] = ..., packet_id: _Optional[int] = ..., is_released: bool = ...) -> None: ...

class ChunkRow(_message.Message):
    __slots__ = ("mailbox", "index", "count", "size_bytes", "disk_bytes", "first_offset", "expires_at_ms")
    MAILBOX_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    DISK_BYTES_FIELD_NUMBER: _ClassVar[int]
    FIRST_OFFSET_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    mailbox: int
    index: bytes
    count: int
    size_bytes: int
    disk_bytes: int
    first_offset: int
    expires_at_ms: int
    def __init__(self, mailbox: _Optional[int] = ..., index: _Optional[bytes] = ..., count: _Optional[int] = ..., size_bytes: _Optional[int] = ..., disk_bytes: _Optional[int] = ..., first_offset: _Optional[int] = ..., expires_at_ms: _Optional[int] = ...) -> None: ...

class ChunkIndex(_message.Message):
    __slots__ = ("copies", "messages", "offsets", "choices", "options")
    COPIES_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    OFFSETS_FIELD_NUMBER: _ClassVar[int]
    CHOICES_FIELD_NUMBER: _ClassVar[int]
    OPTIONS_FIELD_NUMBER: _ClassVar[int]
    copies: _containers.RepeatedScalarFieldContainer[int]
    messages: _containers.RepeatedScalarFieldContainer[int]
    offsets: _containers.RepeatedScalarFieldContainer[int]
    choices: _containers.RepeatedScalarFieldContainer[int]
    options: _containers.RepeatedCompositeFieldContainer[CopyRow]
    def __init__(self, copies: _Optional[_Iterable[int]] = ..., messages: _Optional[_Iterable[int]] = ..., offsets: _Optional[_Iterable[int]] = ..., choices: _Optional[_Iterable[int]] = ..., options: _Optional[_Iterable[_Union[CopyRow, _Mapping]]] = ...) -> None: ...

class RetainedRow(_message.Message):
    __slots__ = ("vhost", "key", "user", "message", "qos")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    QOS_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    key: str
    user: str
    message: int
    qos: int
    def __init__(self, vhost: _Optional[str] = ..., key: _Optional[str] = ..., user: _Optional[str] = ..., message: _Optional[int] = ..., qos: _Optional[int] = ...) -> None: ...

class ReceiptRow(_message.Message):
    __slots__ = ("session", "packet_id", "checksum", "refused", "refusal")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    PACKET_ID_FIELD_NUMBER: _ClassVar[int]
    CHECKSUM_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    REFUSAL_FIELD_NUMBER: _ClassVar[int]
    session: int
    packet_id: int
    checksum: int
    refused: _containers.RepeatedScalarFieldContainer[str]
    refusal: bytes
    def __init__(self, session: _Optional[int] = ..., packet_id: _Optional[int] = ..., checksum: _Optional[int] = ..., refused: _Optional[_Iterable[str]] = ..., refusal: _Optional[bytes] = ...) -> None: ...

class ForwardRow(_message.Message):
    __slots__ = ("vhost", "kind", "destination", "user", "message", "receipt", "stamp")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    DESTINATION_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    RECEIPT_FIELD_NUMBER: _ClassVar[int]
    STAMP_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    kind: str
    destination: str
    user: str
    message: int
    receipt: int
    stamp: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, vhost: _Optional[str] = ..., kind: _Optional[str] = ..., destination: _Optional[str] = ..., user: _Optional[str] = ..., message: _Optional[int] = ..., receipt: _Optional[int] = ..., stamp: _Optional[_Iterable[int]] = ...) -> None: ...

class SenderRow(_message.Message):
    __slots__ = ("member", "batch", "response")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    BATCH_FIELD_NUMBER: _ClassVar[int]
    RESPONSE_FIELD_NUMBER: _ClassVar[int]
    member: int
    batch: int
    response: bytes
    def __init__(self, member: _Optional[int] = ..., batch: _Optional[int] = ..., response: _Optional[bytes] = ...) -> None: ...

class CommitRow(_message.Message):
    __slots__ = ("user", "refusal", "staged", "serial")
    USER_FIELD_NUMBER: _ClassVar[int]
    REFUSAL_FIELD_NUMBER: _ClassVar[int]
    STAGED_FIELD_NUMBER: _ClassVar[int]
    SERIAL_FIELD_NUMBER: _ClassVar[int]
    user: str
    refusal: bytes
    staged: bytes
    serial: int
    def __init__(self, user: _Optional[str] = ..., refusal: _Optional[bytes] = ..., staged: _Optional[bytes] = ..., serial: _Optional[int] = ...) -> None: ...

class SpreadRow(_message.Message):
    __slots__ = ("hub",)
    HUB_FIELD_NUMBER: _ClassVar[int]
    hub: int
    def __init__(self, hub: _Optional[int] = ...) -> None: ...
