from streamlog.messaging.v1 import rows_pb2 as _rows_pb2
from streamlog.transactions.v1 import transactions_pb2 as _transactions_pb2
from streamlog.v1 import error_pb2 as _error_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class TellRequest(_message.Message):
    __slots__ = ("member", "batch", "operations")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    BATCH_FIELD_NUMBER: _ClassVar[int]
    OPERATIONS_FIELD_NUMBER: _ClassVar[int]
    member: int
    batch: int
    operations: _containers.RepeatedCompositeFieldContainer[Operation]
    def __init__(self, member: _Optional[int] = ..., batch: _Optional[int] = ..., operations: _Optional[_Iterable[_Union[Operation, _Mapping]]] = ...) -> None: ...

class Operation(_message.Message):
    __slots__ = ("connection", "vhost", "user", "is_repeated", "position", "is_will", "is_retained", "publisher", "follows_refusal", "publish", "connect", "leave", "subscribe", "unsubscribe", "accept", "release", "received", "finish", "check", "commit", "collect", "invite", "find", "trial")
    CONNECTION_FIELD_NUMBER: _ClassVar[int]
    VHOST_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    IS_REPEATED_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    IS_WILL_FIELD_NUMBER: _ClassVar[int]
    IS_RETAINED_FIELD_NUMBER: _ClassVar[int]
    PUBLISHER_FIELD_NUMBER: _ClassVar[int]
    FOLLOWS_REFUSAL_FIELD_NUMBER: _ClassVar[int]
    PUBLISH_FIELD_NUMBER: _ClassVar[int]
    CONNECT_FIELD_NUMBER: _ClassVar[int]
    LEAVE_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIBE_FIELD_NUMBER: _ClassVar[int]
    UNSUBSCRIBE_FIELD_NUMBER: _ClassVar[int]
    ACCEPT_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    RECEIVED_FIELD_NUMBER: _ClassVar[int]
    FINISH_FIELD_NUMBER: _ClassVar[int]
    CHECK_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    COLLECT_FIELD_NUMBER: _ClassVar[int]
    INVITE_FIELD_NUMBER: _ClassVar[int]
    FIND_FIELD_NUMBER: _ClassVar[int]
    TRIAL_FIELD_NUMBER: _ClassVar[int]
    connection: int
    vhost: str
    user: str
    is_repeated: bool
    position: int
    is_will: bool
    is_retained: bool
    publisher: int
    follows_refusal: bool
    publish: bytes
    connect: Connect
    leave: Leave
    subscribe: Subscribe
    unsubscribe: _rows_pb2.SubscriptionRow
    accept: Accept
    release: int
    received: int
    finish: int
    check: bool
    commit: Commit
    collect: int
    invite: bool
    find: _rows_pb2.SessionRow
    trial: bytes
    def __init__(self, connection: _Optional[int] = ..., vhost: _Optional[str] = ..., user: _Optional[str] = ..., is_repeated: bool = ..., position: _Optional[int] = ..., is_will: bool = ..., is_retained: bool = ..., publisher: _Optional[int] = ..., follows_refusal: bool = ..., publish: _Optional[bytes] = ..., connect: _Optional[_Union[Connect, _Mapping]] = ..., leave: _Optional[_Union[Leave, _Mapping]] = ..., subscribe: _Optional[_Union[Subscribe, _Mapping]] = ..., unsubscribe: _Optional[_Union[_rows_pb2.SubscriptionRow, _Mapping]] = ..., accept: _Optional[_Union[Accept, _Mapping]] = ..., release: _Optional[int] = ..., received: _Optional[int] = ..., finish: _Optional[int] = ..., check: bool = ..., commit: _Optional[_Union[Commit, _Mapping]] = ..., collect: _Optional[int] = ..., invite: bool = ..., find: _Optional[_Union[_rows_pb2.SessionRow, _Mapping]] = ..., trial: _Optional[bytes] = ...) -> None: ...

class Commit(_message.Message):
    __slots__ = ("destinations", "messages")
    DESTINATIONS_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    destinations: _containers.RepeatedScalarFieldContainer[str]
    messages: _containers.RepeatedCompositeFieldContainer[Routed]
    def __init__(self, destinations: _Optional[_Iterable[str]] = ..., messages: _Optional[_Iterable[_Union[Routed, _Mapping]]] = ...) -> None: ...

class StageRequest(_message.Message):
    __slots__ = ("writer", "vhost", "user", "commit")
    WRITER_FIELD_NUMBER: _ClassVar[int]
    VHOST_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    writer: _transactions_pb2.Writer
    vhost: str
    user: str
    commit: bytes
    def __init__(self, writer: _Optional[_Union[_transactions_pb2.Writer, _Mapping]] = ..., vhost: _Optional[str] = ..., user: _Optional[str] = ..., commit: _Optional[bytes] = ...) -> None: ...

class Routed(_message.Message):
    __slots__ = ("record", "destinations")
    RECORD_FIELD_NUMBER: _ClassVar[int]
    DESTINATIONS_FIELD_NUMBER: _ClassVar[int]
    record: bytes
    destinations: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, record: _Optional[bytes] = ..., destinations: _Optional[_Iterable[int]] = ...) -> None: ...

class Connect(_message.Message):
    __slots__ = ("session", "clean_start", "waited_ms", "may_wait", "is_spread")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    CLEAN_START_FIELD_NUMBER: _ClassVar[int]
    WAITED_MS_FIELD_NUMBER: _ClassVar[int]
    MAY_WAIT_FIELD_NUMBER: _ClassVar[int]
    IS_SPREAD_FIELD_NUMBER: _ClassVar[int]
    session: _rows_pb2.SessionRow
    clean_start: bool
    waited_ms: int
    may_wait: bool
    is_spread: bool
    def __init__(self, session: _Optional[_Union[_rows_pb2.SessionRow, _Mapping]] = ..., clean_start: bool = ..., waited_ms: _Optional[int] = ..., may_wait: bool = ..., is_spread: bool = ...) -> None: ...

class Leave(_message.Message):
    __slots__ = ("send_will", "expiry_s", "last_copy")
    SEND_WILL_FIELD_NUMBER: _ClassVar[int]
    EXPIRY_S_FIELD_NUMBER: _ClassVar[int]
    LAST_COPY_FIELD_NUMBER: _ClassVar[int]
    send_will: bool
    expiry_s: int
    last_copy: int
    def __init__(self, send_will: bool = ..., expiry_s: _Optional[int] = ..., last_copy: _Optional[int] = ...) -> None: ...

class Subscribe(_message.Message):
    __slots__ = ("subscription", "retain_handling", "retained")
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    RETAIN_HANDLING_FIELD_NUMBER: _ClassVar[int]
    RETAINED_FIELD_NUMBER: _ClassVar[int]
    subscription: _rows_pb2.SubscriptionRow
    retain_handling: int
    retained: RetainedPage
    def __init__(self, subscription: _Optional[_Union[_rows_pb2.SubscriptionRow, _Mapping]] = ..., retain_handling: _Optional[int] = ..., retained: _Optional[_Union[RetainedPage, _Mapping]] = ...) -> None: ...

class ReadRetainedRequest(_message.Message):
    __slots__ = ("vhost", "pattern", "after")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    PATTERN_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    pattern: str
    after: str
    def __init__(self, vhost: _Optional[str] = ..., pattern: _Optional[str] = ..., after: _Optional[str] = ...) -> None: ...

class RetainedPage(_message.Message):
    __slots__ = ("messages", "rows", "position", "after")
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedCompositeFieldContainer[_rows_pb2.MessageRow]
    rows: _containers.RepeatedCompositeFieldContainer[_rows_pb2.RetainedRow]
    position: int
    after: str
    def __init__(self, messages: _Optional[_Iterable[_Union[_rows_pb2.MessageRow, _Mapping]]] = ..., rows: _Optional[_Iterable[_Union[_rows_pb2.RetainedRow, _Mapping]]] = ..., position: _Optional[int] = ..., after: _Optional[str] = ...) -> None: ...

class Accept(_message.Message):
    __slots__ = ("packet_id", "token", "record")
    PACKET_ID_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    RECORD_FIELD_NUMBER: _ClassVar[int]
    packet_id: int
    token: int
    record: bytes
    def __init__(self, packet_id: _Optional[int] = ..., token: _Optional[int] = ..., record: _Optional[bytes] = ...) -> None: ...

class TellResponse(_message.Message):
    __slots__ = ("taken", "results", "position")
    TAKEN_FIELD_NUMBER: _ClassVar[int]
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    taken: int
    results: _containers.RepeatedCompositeFieldContainer[Result]
    position: int
    def __init__(self, taken: _Optional[int] = ..., results: _Optional[_Iterable[_Union[Result, _Mapping]]] = ..., position: _Optional[int] = ...) -> None: ...

class Result(_message.Message):
    __slots__ = ("index", "existed", "is_stale", "error", "number", "is_early", "is_elsewhere", "guest_key")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    EXISTED_FIELD_NUMBER: _ClassVar[int]
    IS_STALE_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    IS_EARLY_FIELD_NUMBER: _ClassVar[int]
    IS_ELSEWHERE_FIELD_NUMBER: _ClassVar[int]
    GUEST_KEY_FIELD_NUMBER: _ClassVar[int]
    index: int
    existed: bool
    is_stale: bool
    error: _error_pb2.Error
    number: int
    is_early: bool
    is_elsewhere: bool
    guest_key: int
    def __init__(self, index: _Optional[int] = ..., existed: bool = ..., is_stale: bool = ..., error: _Optional[_Union[_error_pb2.Error, _Mapping]] = ..., number: _Optional[int] = ..., is_early: bool = ..., is_elsewhere: bool = ..., guest_key: _Optional[int] = ...) -> None: ...

class ListenRequest(_message.Message):
    __slots__ = ("member", "generation")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    member: int
    generation: int
    def __init__(self, member: _Optional[int] = ..., generation: _Optional[int] = ...) -> None: ...

class ListenResponse(_message.Message):
    __slots__ = ("begins_again", "messages", "notices")
    BEGINS_AGAIN_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    NOTICES_FIELD_NUMBER: _ClassVar[int]
    begins_again: bool
    messages: _containers.RepeatedCompositeFieldContainer[_rows_pb2.MessageRow]
    notices: _containers.RepeatedCompositeFieldContainer[Notice]
    def __init__(self, begins_again: bool = ..., messages: _Optional[_Iterable[_Union[_rows_pb2.MessageRow, _Mapping]]] = ..., notices: _Optional[_Iterable[_Union[Notice, _Mapping]]] = ...) -> None: ...

class Notice(_message.Message):
    __slots__ = ("connection", "message", "copy", "qos", "packet_id", "retain", "is_repeated", "identifiers", "token", "error")
    CONNECTION_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    COPY_FIELD_NUMBER: _ClassVar[int]
    QOS_FIELD_NUMBER: _ClassVar[int]
    PACKET_ID_FIELD_NUMBER: _ClassVar[int]
    RETAIN_FIELD_NUMBER: _ClassVar[int]
    IS_REPEATED_FIELD_NUMBER: _ClassVar[int]
    IDENTIFIERS_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    connection: int
    message: int
    copy: int
    qos: int
    packet_id: int
    retain: bool
    is_repeated: bool
    identifiers: _containers.RepeatedScalarFieldContainer[int]
    token: int
    error: _error_pb2.Error
    def __init__(self, connection: _Optional[int] = ..., message: _Optional[int] = ..., copy: _Optional[int] = ..., qos: _Optional[int] = ..., packet_id: _Optional[int] = ..., retain: bool = ..., is_repeated: bool = ..., identifiers: _Optional[_Iterable[int]] = ..., token: _Optional[int] = ..., error: _Optional[_Union[_error_pb2.Error, _Mapping]] = ...) -> None: ...

class ReviewUsersRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...
