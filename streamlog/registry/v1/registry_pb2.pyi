from streamlog.v1 import schema_service_pb2 as _schema_service_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class StoredSchema(_message.Message):
    __slots__ = ("schema_id", "schema", "user")
    SCHEMA_ID_FIELD_NUMBER: _ClassVar[int]
    SCHEMA_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    schema_id: int
    schema: _schema_service_pb2.Schema
    user: str
    def __init__(self, schema_id: _Optional[int] = ..., schema: _Optional[_Union[_schema_service_pb2.Schema, _Mapping]] = ..., user: _Optional[str] = ...) -> None: ...

class StoredVersion(_message.Message):
    __slots__ = ("version", "user")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    version: _schema_service_pb2.SubjectVersion
    user: str
    def __init__(self, version: _Optional[_Union[_schema_service_pb2.SubjectVersion, _Mapping]] = ..., user: _Optional[str] = ...) -> None: ...

class StoredConfig(_message.Message):
    __slots__ = ("subject", "config", "user")
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    CONFIG_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    subject: str
    config: _schema_service_pb2.SubjectConfig
    user: str
    def __init__(self, subject: _Optional[str] = ..., config: _Optional[_Union[_schema_service_pb2.SubjectConfig, _Mapping]] = ..., user: _Optional[str] = ...) -> None: ...

class RegistryChange(_message.Message):
    __slots__ = ("schema_added", "schema_removed", "version_stored", "version_removed", "config_stored")
    SCHEMA_ADDED_FIELD_NUMBER: _ClassVar[int]
    SCHEMA_REMOVED_FIELD_NUMBER: _ClassVar[int]
    VERSION_STORED_FIELD_NUMBER: _ClassVar[int]
    VERSION_REMOVED_FIELD_NUMBER: _ClassVar[int]
    CONFIG_STORED_FIELD_NUMBER: _ClassVar[int]
    schema_added: StoredSchema
    schema_removed: int
    version_stored: StoredVersion
    version_removed: _schema_service_pb2.SubjectVersion
    config_stored: StoredConfig
    def __init__(self, schema_added: _Optional[_Union[StoredSchema, _Mapping]] = ..., schema_removed: _Optional[int] = ..., version_stored: _Optional[_Union[StoredVersion, _Mapping]] = ..., version_removed: _Optional[_Union[_schema_service_pb2.SubjectVersion, _Mapping]] = ..., config_stored: _Optional[_Union[StoredConfig, _Mapping]] = ...) -> None: ...

class RegistrySnapshot(_message.Message):
    __slots__ = ("last_schema_id", "schemas", "versions", "configs")
    LAST_SCHEMA_ID_FIELD_NUMBER: _ClassVar[int]
    SCHEMAS_FIELD_NUMBER: _ClassVar[int]
    VERSIONS_FIELD_NUMBER: _ClassVar[int]
    CONFIGS_FIELD_NUMBER: _ClassVar[int]
    last_schema_id: int
    schemas: _containers.RepeatedCompositeFieldContainer[StoredSchema]
    versions: _containers.RepeatedCompositeFieldContainer[StoredVersion]
    configs: _containers.RepeatedCompositeFieldContainer[StoredConfig]
    def __init__(self, last_schema_id: _Optional[int] = ..., schemas: _Optional[_Iterable[_Union[StoredSchema, _Mapping]]] = ..., versions: _Optional[_Iterable[_Union[StoredVersion, _Mapping]]] = ..., configs: _Optional[_Iterable[_Union[StoredConfig, _Mapping]]] = ...) -> None: ...
