from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ResourceType(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    RESOURCE_TYPE_UNSPECIFIED: _ClassVar[ResourceType]
    RESOURCE_TYPE_TOPIC: _ClassVar[ResourceType]
    RESOURCE_TYPE_GROUP: _ClassVar[ResourceType]
    RESOURCE_TYPE_CLUSTER: _ClassVar[ResourceType]
    RESOURCE_TYPE_TRANSACTIONAL_ID: _ClassVar[ResourceType]
    RESOURCE_TYPE_SUBJECT: _ClassVar[ResourceType]
    RESOURCE_TYPE_EXCHANGE: _ClassVar[ResourceType]
    RESOURCE_TYPE_MQTT_TOPIC: _ClassVar[ResourceType]

class Operation(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    OPERATION_UNSPECIFIED: _ClassVar[Operation]
    OPERATION_ALL: _ClassVar[Operation]
    OPERATION_READ: _ClassVar[Operation]
    OPERATION_WRITE: _ClassVar[Operation]
    OPERATION_CREATE: _ClassVar[Operation]
    OPERATION_DELETE: _ClassVar[Operation]
    OPERATION_ALTER: _ClassVar[Operation]
    OPERATION_DESCRIBE: _ClassVar[Operation]
    OPERATION_ALTER_CONFIGS: _ClassVar[Operation]
RESOURCE_TYPE_UNSPECIFIED: ResourceType
RESOURCE_TYPE_TOPIC: ResourceType
RESOURCE_TYPE_GROUP: ResourceType
RESOURCE_TYPE_CLUSTER: ResourceType
RESOURCE_TYPE_TRANSACTIONAL_ID: ResourceType
RESOURCE_TYPE_SUBJECT: ResourceType
RESOURCE_TYPE_EXCHANGE: ResourceType
RESOURCE_TYPE_MQTT_TOPIC: ResourceType
OPERATION_UNSPECIFIED: Operation
OPERATION_ALL: Operation
OPERATION_READ: Operation
OPERATION_WRITE: Operation
OPERATION_CREATE: Operation
OPERATION_DELETE: Operation
OPERATION_ALTER: Operation
OPERATION_DESCRIBE: Operation
OPERATION_ALTER_CONFIGS: Operation

class LoginRequest(_message.Message):
    __slots__ = ("mechanism", "message")
    MECHANISM_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    mechanism: str
    message: bytes
    def __init__(self, mechanism: _Optional[str] = ..., message: _Optional[bytes] = ...) -> None: ...

class LoginResponse(_message.Message):
    __slots__ = ("message", "session_token", "lifetime_ms")
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    SESSION_TOKEN_FIELD_NUMBER: _ClassVar[int]
    LIFETIME_MS_FIELD_NUMBER: _ClassVar[int]
    message: bytes
    session_token: str
    lifetime_ms: int
    def __init__(self, message: _Optional[bytes] = ..., session_token: _Optional[str] = ..., lifetime_ms: _Optional[int] = ...) -> None: ...

class WhoAmIRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class WhoAmIResponse(_message.Message):
    __slots__ = ("principal", "mechanism", "roles", "authentication")
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    MECHANISM_FIELD_NUMBER: _ClassVar[int]
    ROLES_FIELD_NUMBER: _ClassVar[int]
    AUTHENTICATION_FIELD_NUMBER: _ClassVar[int]
    principal: str
    mechanism: str
    roles: _containers.RepeatedScalarFieldContainer[str]
    authentication: str
    def __init__(self, principal: _Optional[str] = ..., mechanism: _Optional[str] = ..., roles: _Optional[_Iterable[str]] = ..., authentication: _Optional[str] = ...) -> None: ...

class ScramCredential(_message.Message):
    __slots__ = ("mechanism", "iterations", "salt", "stored_key", "server_key")
    MECHANISM_FIELD_NUMBER: _ClassVar[int]
    ITERATIONS_FIELD_NUMBER: _ClassVar[int]
    SALT_FIELD_NUMBER: _ClassVar[int]
    STORED_KEY_FIELD_NUMBER: _ClassVar[int]
    SERVER_KEY_FIELD_NUMBER: _ClassVar[int]
    mechanism: str
    iterations: int
    salt: bytes
    stored_key: bytes
    server_key: bytes
    def __init__(self, mechanism: _Optional[str] = ..., iterations: _Optional[int] = ..., salt: _Optional[bytes] = ..., stored_key: _Optional[bytes] = ..., server_key: _Optional[bytes] = ...) -> None: ...

class User(_message.Message):
    __slots__ = ("name", "credentials")
    NAME_FIELD_NUMBER: _ClassVar[int]
    CREDENTIALS_FIELD_NUMBER: _ClassVar[int]
    name: str
    credentials: _containers.RepeatedCompositeFieldContainer[ScramCredential]
    def __init__(self, name: _Optional[str] = ..., credentials: _Optional[_Iterable[_Union[ScramCredential, _Mapping]]] = ...) -> None: ...

class ApiKey(_message.Message):
    __slots__ = ("key_id", "user", "token_hash", "expires_at_ms", "description", "shared_access")
    KEY_ID_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    TOKEN_HASH_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    SHARED_ACCESS_FIELD_NUMBER: _ClassVar[int]
    key_id: str
    user: str
    token_hash: bytes
    expires_at_ms: int
    description: str
    shared_access: bool
    def __init__(self, key_id: _Optional[str] = ..., user: _Optional[str] = ..., token_hash: _Optional[bytes] = ..., expires_at_ms: _Optional[int] = ..., description: _Optional[str] = ..., shared_access: bool = ...) -> None: ...

class RoleMember(_message.Message):
    __slots__ = ("role", "user")
    ROLE_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    role: str
    user: str
    def __init__(self, role: _Optional[str] = ..., user: _Optional[str] = ...) -> None: ...

class Acl(_message.Message):
    __slots__ = ("principal", "operation", "resource_type", "name", "prefixed", "deny")
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    OPERATION_FIELD_NUMBER: _ClassVar[int]
    RESOURCE_TYPE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    PREFIXED_FIELD_NUMBER: _ClassVar[int]
    DENY_FIELD_NUMBER: _ClassVar[int]
    principal: str
    operation: Operation
    resource_type: ResourceType
    name: str
    prefixed: bool
    deny: bool
    def __init__(self, principal: _Optional[str] = ..., operation: _Optional[_Union[Operation, str]] = ..., resource_type: _Optional[_Union[ResourceType, str]] = ..., name: _Optional[str] = ..., prefixed: bool = ..., deny: bool = ...) -> None: ...

class Quota(_message.Message):
    __slots__ = ("user", "produce_bytes_per_second", "fetch_bytes_per_second", "calls_per_second", "changes_per_second")
    USER_FIELD_NUMBER: _ClassVar[int]
    PRODUCE_BYTES_PER_SECOND_FIELD_NUMBER: _ClassVar[int]
    FETCH_BYTES_PER_SECOND_FIELD_NUMBER: _ClassVar[int]
    CALLS_PER_SECOND_FIELD_NUMBER: _ClassVar[int]
    CHANGES_PER_SECOND_FIELD_NUMBER: _ClassVar[int]
    user: str
    produce_bytes_per_second: int
    fetch_bytes_per_second: int
    calls_per_second: int
    changes_per_second: int
    def __init__(self, user: _Optional[str] = ..., produce_bytes_per_second: _Optional[int] = ..., fetch_bytes_per_second: _Optional[int] = ..., calls_per_second: _Optional[int] = ..., changes_per_second: _Optional[int] = ...) -> None: ...

class AccessEntry(_message.Message):
    __slots__ = ("user", "api_key", "role_member", "acl", "quota")
    USER_FIELD_NUMBER: _ClassVar[int]
    API_KEY_FIELD_NUMBER: _ClassVar[int]
    ROLE_MEMBER_FIELD_NUMBER: _ClassVar[int]
    ACL_FIELD_NUMBER: _ClassVar[int]
    QUOTA_FIELD_NUMBER: _ClassVar[int]
    user: User
    api_key: ApiKey
    role_member: RoleMember
    acl: Acl
    quota: Quota
    def __init__(self, user: _Optional[_Union[User, _Mapping]] = ..., api_key: _Optional[_Union[ApiKey, _Mapping]] = ..., role_member: _Optional[_Union[RoleMember, _Mapping]] = ..., acl: _Optional[_Union[Acl, _Mapping]] = ..., quota: _Optional[_Union[Quota, _Mapping]] = ...) -> None: ...

class DescribeAccessRequest(_message.Message):
    __slots__ = ("page_size", "page_token")
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    page_size: int
    page_token: str
    def __init__(self, page_size: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class DescribeAccessResponse(_message.Message):
    __slots__ = ("entries", "next_page_token")
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedCompositeFieldContainer[AccessEntry]
    next_page_token: str
    def __init__(self, entries: _Optional[_Iterable[_Union[AccessEntry, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class AlterAccessRequest(_message.Message):
    __slots__ = ("put", "remove", "replace_users", "validate_only", "force", "merge_credentials")
    PUT_FIELD_NUMBER: _ClassVar[int]
    REMOVE_FIELD_NUMBER: _ClassVar[int]
    REPLACE_USERS_FIELD_NUMBER: _ClassVar[int]
    VALIDATE_ONLY_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    MERGE_CREDENTIALS_FIELD_NUMBER: _ClassVar[int]
    put: _containers.RepeatedCompositeFieldContainer[AccessEntry]
    remove: _containers.RepeatedCompositeFieldContainer[AccessEntry]
    replace_users: bool
    validate_only: bool
    force: bool
    merge_credentials: bool
    def __init__(self, put: _Optional[_Iterable[_Union[AccessEntry, _Mapping]]] = ..., remove: _Optional[_Iterable[_Union[AccessEntry, _Mapping]]] = ..., replace_users: bool = ..., validate_only: bool = ..., force: bool = ..., merge_credentials: bool = ...) -> None: ...

class AlterAccessResponse(_message.Message):
    __slots__ = ("added", "removed", "unconfirmed_node_ids")
    ADDED_FIELD_NUMBER: _ClassVar[int]
    REMOVED_FIELD_NUMBER: _ClassVar[int]
    UNCONFIRMED_NODE_IDS_FIELD_NUMBER: _ClassVar[int]
    added: _containers.RepeatedCompositeFieldContainer[AccessEntry]
    removed: _containers.RepeatedCompositeFieldContainer[AccessEntry]
    unconfirmed_node_ids: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, added: _Optional[_Iterable[_Union[AccessEntry, _Mapping]]] = ..., removed: _Optional[_Iterable[_Union[AccessEntry, _Mapping]]] = ..., unconfirmed_node_ids: _Optional[_Iterable[int]] = ...) -> None: ...

class CheckAccessRequest(_message.Message):
    __slots__ = ("user", "resource_type", "name")
    USER_FIELD_NUMBER: _ClassVar[int]
    RESOURCE_TYPE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    user: str
    resource_type: ResourceType
    name: str
    def __init__(self, user: _Optional[str] = ..., resource_type: _Optional[_Union[ResourceType, str]] = ..., name: _Optional[str] = ...) -> None: ...

class AccessDecision(_message.Message):
    __slots__ = ("principal", "operation", "allowed", "acl")
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    OPERATION_FIELD_NUMBER: _ClassVar[int]
    ALLOWED_FIELD_NUMBER: _ClassVar[int]
    ACL_FIELD_NUMBER: _ClassVar[int]
    principal: str
    operation: Operation
    allowed: bool
    acl: Acl
    def __init__(self, principal: _Optional[str] = ..., operation: _Optional[_Union[Operation, str]] = ..., allowed: bool = ..., acl: _Optional[_Union[Acl, _Mapping]] = ...) -> None: ...

class CheckAccessResponse(_message.Message):
    __slots__ = ("decisions",)
    DECISIONS_FIELD_NUMBER: _ClassVar[int]
    decisions: _containers.RepeatedCompositeFieldContainer[AccessDecision]
    def __init__(self, decisions: _Optional[_Iterable[_Union[AccessDecision, _Mapping]]] = ...) -> None: ...
