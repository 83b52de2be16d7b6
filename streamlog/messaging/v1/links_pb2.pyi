from streamlog.v1 import error_pb2 as _error_pb2
from streamlog.v1 import record_pb2 as _record_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Query(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    QUERY_UNSPECIFIED: _ClassVar[Query]
    QUERY_COUNT: _ClassVar[Query]
    QUERY_GET: _ClassVar[Query]
    QUERY_PURGE: _ClassVar[Query]
    QUERY_FLUSH: _ClassVar[Query]
QUERY_UNSPECIFIED: Query
QUERY_COUNT: Query
QUERY_GET: Query
QUERY_PURGE: Query
QUERY_FLUSH: Query

class CarryRequest(_message.Message):
    __slots__ = ("link", "call", "attach", "publish", "update", "consume", "seal", "query", "browse", "verify", "session", "live", "take", "peek")
    LINK_FIELD_NUMBER: _ClassVar[int]
    CALL_FIELD_NUMBER: _ClassVar[int]
    ATTACH_FIELD_NUMBER: _ClassVar[int]
    PUBLISH_FIELD_NUMBER: _ClassVar[int]
    UPDATE_FIELD_NUMBER: _ClassVar[int]
    CONSUME_FIELD_NUMBER: _ClassVar[int]
    SEAL_FIELD_NUMBER: _ClassVar[int]
    QUERY_FIELD_NUMBER: _ClassVar[int]
    BROWSE_FIELD_NUMBER: _ClassVar[int]
    VERIFY_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    LIVE_FIELD_NUMBER: _ClassVar[int]
    TAKE_FIELD_NUMBER: _ClassVar[int]
    PEEK_FIELD_NUMBER: _ClassVar[int]
    link: int
    call: int
    attach: Attach
    publish: Publish
    update: Update
    consume: Consumer
    seal: Seal
    query: Query
    browse: Browse
    verify: Verify
    session: SessionCall
    live: LiveBatch
    take: int
    peek: int
    def __init__(self, link: _Optional[int] = ..., call: _Optional[int] = ..., attach: _Optional[_Union[Attach, _Mapping]] = ..., publish: _Optional[_Union[Publish, _Mapping]] = ..., update: _Optional[_Union[Update, _Mapping]] = ..., consume: _Optional[_Union[Consumer, _Mapping]] = ..., seal: _Optional[_Union[Seal, _Mapping]] = ..., query: _Optional[_Union[Query, str]] = ..., browse: _Optional[_Union[Browse, _Mapping]] = ..., verify: _Optional[_Union[Verify, _Mapping]] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ..., live: _Optional[_Union[LiveBatch, _Mapping]] = ..., take: _Optional[int] = ..., peek: _Optional[int] = ...) -> None: ...

class LiveBatch(_message.Message):
    __slots__ = ("records", "indexes", "routes", "sender_node", "sender_member")
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    ROUTES_FIELD_NUMBER: _ClassVar[int]
    SENDER_NODE_FIELD_NUMBER: _ClassVar[int]
    SENDER_MEMBER_FIELD_NUMBER: _ClassVar[int]
    records: _containers.RepeatedScalarFieldContainer[bytes]
    indexes: _containers.RepeatedScalarFieldContainer[int]
    routes: _containers.RepeatedScalarFieldContainer[int]
    sender_node: int
    sender_member: int
    def __init__(self, records: _Optional[_Iterable[bytes]] = ..., indexes: _Optional[_Iterable[int]] = ..., routes: _Optional[_Iterable[int]] = ..., sender_node: _Optional[int] = ..., sender_member: _Optional[int] = ...) -> None: ...

class Attach(_message.Message):
    __slots__ = ("vhost", "queue", "queue_id", "member", "consumers", "held")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    QUEUE_ID_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    CONSUMERS_FIELD_NUMBER: _ClassVar[int]
    HELD_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    queue: str
    queue_id: int
    member: int
    consumers: _containers.RepeatedCompositeFieldContainer[Consumer]
    held: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, vhost: _Optional[str] = ..., queue: _Optional[str] = ..., queue_id: _Optional[int] = ..., member: _Optional[int] = ..., consumers: _Optional[_Iterable[_Union[Consumer, _Mapping]]] = ..., held: _Optional[_Iterable[bytes]] = ...) -> None: ...

class Publish(_message.Message):
    __slots__ = ("producer_id", "epoch", "records", "joined", "transactional_id", "sequence", "may_be_repeated")
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    JOINED_FIELD_NUMBER: _ClassVar[int]
    TRANSACTIONAL_ID_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    MAY_BE_REPEATED_FIELD_NUMBER: _ClassVar[int]
    producer_id: int
    epoch: int
    records: _containers.RepeatedScalarFieldContainer[bytes]
    joined: _containers.RepeatedScalarFieldContainer[int]
    transactional_id: str
    sequence: int
    may_be_repeated: bool
    def __init__(self, producer_id: _Optional[int] = ..., epoch: _Optional[int] = ..., records: _Optional[_Iterable[bytes]] = ..., joined: _Optional[_Iterable[int]] = ..., transactional_id: _Optional[str] = ..., sequence: _Optional[int] = ..., may_be_repeated: bool = ...) -> None: ...

class Consumer(_message.Message):
    __slots__ = ("id", "priority", "exclusive", "has_positions", "was_active", "keeps_groups", "buckets", "session_token")
    ID_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    EXCLUSIVE_FIELD_NUMBER: _ClassVar[int]
    HAS_POSITIONS_FIELD_NUMBER: _ClassVar[int]
    WAS_ACTIVE_FIELD_NUMBER: _ClassVar[int]
    KEEPS_GROUPS_FIELD_NUMBER: _ClassVar[int]
    BUCKETS_FIELD_NUMBER: _ClassVar[int]
    SESSION_TOKEN_FIELD_NUMBER: _ClassVar[int]
    id: int
    priority: int
    exclusive: bool
    has_positions: bool
    was_active: bool
    keeps_groups: bool
    buckets: _containers.RepeatedScalarFieldContainer[int]
    session_token: int
    def __init__(self, id: _Optional[int] = ..., priority: _Optional[int] = ..., exclusive: bool = ..., has_positions: bool = ..., was_active: bool = ..., keeps_groups: bool = ..., buckets: _Optional[_Iterable[int]] = ..., session_token: _Optional[int] = ...) -> None: ...

class SessionCall(_message.Message):
    __slots__ = ("token", "accept", "renew", "get_state", "set_state", "list_from")
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    ACCEPT_FIELD_NUMBER: _ClassVar[int]
    RENEW_FIELD_NUMBER: _ClassVar[int]
    GET_STATE_FIELD_NUMBER: _ClassVar[int]
    SET_STATE_FIELD_NUMBER: _ClassVar[int]
    LIST_FROM_FIELD_NUMBER: _ClassVar[int]
    token: int
    accept: str
    renew: bool
    get_state: bool
    set_state: bytes
    list_from: int
    def __init__(self, token: _Optional[int] = ..., accept: _Optional[str] = ..., renew: bool = ..., get_state: bool = ..., set_state: _Optional[bytes] = ..., list_from: _Optional[int] = ...) -> None: ...

class Credit(_message.Message):
    __slots__ = ("consumer", "messages", "size_bytes")
    CONSUMER_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    consumer: int
    messages: int
    size_bytes: int
    def __init__(self, consumer: _Optional[int] = ..., messages: _Optional[int] = ..., size_bytes: _Optional[int] = ...) -> None: ...

class Update(_message.Message):
    __slots__ = ("cancelled", "released", "credits", "acknowledged", "requeued", "returned", "rejected", "unseen", "verdicts", "number")
    CANCELLED_FIELD_NUMBER: _ClassVar[int]
    RELEASED_FIELD_NUMBER: _ClassVar[int]
    CREDITS_FIELD_NUMBER: _ClassVar[int]
    ACKNOWLEDGED_FIELD_NUMBER: _ClassVar[int]
    REQUEUED_FIELD_NUMBER: _ClassVar[int]
    RETURNED_FIELD_NUMBER: _ClassVar[int]
    REJECTED_FIELD_NUMBER: _ClassVar[int]
    UNSEEN_FIELD_NUMBER: _ClassVar[int]
    VERDICTS_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    cancelled: _containers.RepeatedScalarFieldContainer[int]
    released: _containers.RepeatedScalarFieldContainer[int]
    credits: _containers.RepeatedCompositeFieldContainer[Credit]
    acknowledged: _containers.RepeatedScalarFieldContainer[bytes]
    requeued: _containers.RepeatedScalarFieldContainer[bytes]
    returned: _containers.RepeatedScalarFieldContainer[bytes]
    rejected: _containers.RepeatedScalarFieldContainer[bytes]
    unseen: _containers.RepeatedScalarFieldContainer[bytes]
    verdicts: _containers.RepeatedCompositeFieldContainer[Verdict]
    number: int
    def __init__(self, cancelled: _Optional[_Iterable[int]] = ..., released: _Optional[_Iterable[int]] = ..., credits: _Optional[_Iterable[_Union[Credit, _Mapping]]] = ..., acknowledged: _Optional[_Iterable[bytes]] = ..., requeued: _Optional[_Iterable[bytes]] = ..., returned: _Optional[_Iterable[bytes]] = ..., rejected: _Optional[_Iterable[bytes]] = ..., unseen: _Optional[_Iterable[bytes]] = ..., verdicts: _Optional[_Iterable[_Union[Verdict, _Mapping]]] = ..., number: _Optional[int] = ...) -> None: ...

class Verdict(_message.Message):
    __slots__ = ("receipt", "outcome", "headers")
    RECEIPT_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    HEADERS_FIELD_NUMBER: _ClassVar[int]
    receipt: bytes
    outcome: str
    headers: bytes
    def __init__(self, receipt: _Optional[bytes] = ..., outcome: _Optional[str] = ..., headers: _Optional[bytes] = ...) -> None: ...

class Verify(_message.Message):
    __slots__ = ("receipts",)
    RECEIPTS_FIELD_NUMBER: _ClassVar[int]
    receipts: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, receipts: _Optional[_Iterable[bytes]] = ...) -> None: ...

class Browse(_message.Message):
    __slots__ = ("first", "count", "group_id")
    FIRST_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    first: int
    count: int
    group_id: bytes
    def __init__(self, first: _Optional[int] = ..., count: _Optional[int] = ..., group_id: _Optional[bytes] = ...) -> None: ...

class Browsed(_message.Message):
    __slots__ = ("record", "sequence_number", "enqueued_at_ms", "failures", "is_taken")
    RECORD_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_NUMBER_FIELD_NUMBER: _ClassVar[int]
    ENQUEUED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    IS_TAKEN_FIELD_NUMBER: _ClassVar[int]
    record: _record_pb2.Record
    sequence_number: int
    enqueued_at_ms: int
    failures: int
    is_taken: bool
    def __init__(self, record: _Optional[_Union[_record_pb2.Record, _Mapping]] = ..., sequence_number: _Optional[int] = ..., enqueued_at_ms: _Optional[int] = ..., failures: _Optional[int] = ..., is_taken: bool = ...) -> None: ...

class Seal(_message.Message):
    __slots__ = ("if_unused", "if_empty")
    IF_UNUSED_FIELD_NUMBER: _ClassVar[int]
    IF_EMPTY_FIELD_NUMBER: _ClassVar[int]
    if_unused: bool
    if_empty: bool
    def __init__(self, if_unused: bool = ..., if_empty: bool = ...) -> None: ...

class Delivery(_message.Message):
    __slots__ = ("consumer", "receipts", "records", "redelivered", "size_bytes", "failures", "sequence_numbers", "enqueued_at_ms", "buckets")
    CONSUMER_FIELD_NUMBER: _ClassVar[int]
    RECEIPTS_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    REDELIVERED_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_NUMBERS_FIELD_NUMBER: _ClassVar[int]
    ENQUEUED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    BUCKETS_FIELD_NUMBER: _ClassVar[int]
    consumer: int
    receipts: _containers.RepeatedScalarFieldContainer[bytes]
    records: _containers.RepeatedCompositeFieldContainer[_record_pb2.Record]
    redelivered: bool
    size_bytes: int
    failures: int
    sequence_numbers: _containers.RepeatedScalarFieldContainer[int]
    enqueued_at_ms: _containers.RepeatedScalarFieldContainer[int]
    buckets: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, consumer: _Optional[int] = ..., receipts: _Optional[_Iterable[bytes]] = ..., records: _Optional[_Iterable[_Union[_record_pb2.Record, _Mapping]]] = ..., redelivered: bool = ..., size_bytes: _Optional[int] = ..., failures: _Optional[int] = ..., sequence_numbers: _Optional[_Iterable[int]] = ..., enqueued_at_ms: _Optional[_Iterable[int]] = ..., buckets: _Optional[_Iterable[int]] = ...) -> None: ...

class CarryResponse(_message.Message):
    __slots__ = ("link", "call", "error", "deliveries", "settled", "committed", "lost", "ended", "browsed", "next_number", "messages", "consumers", "refusal", "is_sealed", "fence", "topics", "cancelled", "sessions", "missed", "length", "bodies")
    LINK_FIELD_NUMBER: _ClassVar[int]
    CALL_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    DELIVERIES_FIELD_NUMBER: _ClassVar[int]
    SETTLED_FIELD_NUMBER: _ClassVar[int]
    COMMITTED_FIELD_NUMBER: _ClassVar[int]
    LOST_FIELD_NUMBER: _ClassVar[int]
    ENDED_FIELD_NUMBER: _ClassVar[int]
    BROWSED_FIELD_NUMBER: _ClassVar[int]
    NEXT_NUMBER_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    CONSUMERS_FIELD_NUMBER: _ClassVar[int]
    REFUSAL_FIELD_NUMBER: _ClassVar[int]
    IS_SEALED_FIELD_NUMBER: _ClassVar[int]
    FENCE_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    CANCELLED_FIELD_NUMBER: _ClassVar[int]
    SESSIONS_FIELD_NUMBER: _ClassVar[int]
    MISSED_FIELD_NUMBER: _ClassVar[int]
    LENGTH_FIELD_NUMBER: _ClassVar[int]
    BODIES_FIELD_NUMBER: _ClassVar[int]
    link: int
    call: int
    error: _error_pb2.Error
    deliveries: _containers.RepeatedCompositeFieldContainer[Delivery]
    settled: int
    committed: _containers.RepeatedScalarFieldContainer[bytes]
    lost: _containers.RepeatedScalarFieldContainer[bytes]
    ended: _containers.RepeatedScalarFieldContainer[bytes]
    browsed: _containers.RepeatedCompositeFieldContainer[Browsed]
    next_number: int
    messages: int
    consumers: int
    refusal: _error_pb2.Error
    is_sealed: bool
    fence: int
    topics: _containers.RepeatedScalarFieldContainer[str]
    cancelled: _containers.RepeatedScalarFieldContainer[int]
    sessions: _containers.RepeatedScalarFieldContainer[str]
    missed: _containers.RepeatedScalarFieldContainer[int]
    length: int
    bodies: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, link: _Optional[int] = ..., call: _Optional[int] = ..., error: _Optional[_Union[_error_pb2.Error, _Mapping]] = ..., deliveries: _Optional[_Iterable[_Union[Delivery, _Mapping]]] = ..., settled: _Optional[int] = ..., committed: _Optional[_Iterable[bytes]] = ..., lost: _Optional[_Iterable[bytes]] = ..., ended: _Optional[_Iterable[bytes]] = ..., browsed: _Optional[_Iterable[_Union[Browsed, _Mapping]]] = ..., next_number: _Optional[int] = ..., messages: _Optional[int] = ..., consumers: _Optional[int] = ..., refusal: _Optional[_Union[_error_pb2.Error, _Mapping]] = ..., is_sealed: bool = ..., fence: _Optional[int] = ..., topics: _Optional[_Iterable[str]] = ..., cancelled: _Optional[_Iterable[int]] = ..., sessions: _Optional[_Iterable[str]] = ..., missed: _Optional[_Iterable[int]] = ..., length: _Optional[int] = ..., bodies: _Optional[_Iterable[bytes]] = ...) -> None: ...
