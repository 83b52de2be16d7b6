from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class SchemaType(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    SCHEMA_TYPE_UNSPECIFIED: _ClassVar[SchemaType]
    SCHEMA_TYPE_AVRO: _ClassVar[SchemaType]
    SCHEMA_TYPE_PROTOBUF: _ClassVar[SchemaType]
    SCHEMA_TYPE_JSON: _ClassVar[SchemaType]

class CompatibilityLevel(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    COMPATIBILITY_LEVEL_UNSPECIFIED: _ClassVar[CompatibilityLevel]
    COMPATIBILITY_LEVEL_NONE: _ClassVar[CompatibilityLevel]
    COMPATIBILITY_LEVEL_BACKWARD: _ClassVar[CompatibilityLevel]
    COMPATIBILITY_LEVEL_BACKWARD_TRANSITIVE: _ClassVar[CompatibilityLevel]
    COMPATIBILITY_LEVEL_FORWARD: _ClassVar[CompatibilityLevel]
    COMPATIBILITY_LEVEL_FORWARD_TRANSITIVE: _ClassVar[CompatibilityLevel]
    COMPATIBILITY_LEVEL_FULL: _ClassVar[CompatibilityLevel]
    COMPATIBILITY_LEVEL_FULL_TRANSITIVE: _ClassVar[CompatibilityLevel]

class SubjectMode(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    SUBJECT_MODE_UNSPECIFIED: _ClassVar[SubjectMode]
    SUBJECT_MODE_READWRITE: _ClassVar[SubjectMode]
    SUBJECT_MODE_READONLY: _ClassVar[SubjectMode]
    SUBJECT_MODE_READONLY_OVERRIDE: _ClassVar[SubjectMode]
    SUBJECT_MODE_IMPORT: _ClassVar[SubjectMode]
SCHEMA_TYPE_UNSPECIFIED: SchemaType
SCHEMA_TYPE_AVRO: SchemaType
SCHEMA_TYPE_PROTOBUF: SchemaType
SCHEMA_TYPE_JSON: SchemaType
COMPATIBILITY_LEVEL_UNSPECIFIED: CompatibilityLevel
COMPATIBILITY_LEVEL_NONE: CompatibilityLevel
COMPATIBILITY_LEVEL_BACKWARD: CompatibilityLevel
COMPATIBILITY_LEVEL_BACKWARD_TRANSITIVE: CompatibilityLevel
COMPATIBILITY_LEVEL_FORWARD: CompatibilityLevel
COMPATIBILITY_LEVEL_FORWARD_TRANSITIVE: CompatibilityLevel
COMPATIBILITY_LEVEL_FULL: CompatibilityLevel
COMPATIBILITY_LEVEL_FULL_TRANSITIVE: CompatibilityLevel
SUBJECT_MODE_UNSPECIFIED: SubjectMode
SUBJECT_MODE_READWRITE: SubjectMode
SUBJECT_MODE_READONLY: SubjectMode
SUBJECT_MODE_READONLY_OVERRIDE: SubjectMode
SUBJECT_MODE_IMPORT: SubjectMode

class SchemaReference(_message.Message):
    __slots__ = ("name", "subject", "version")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    name: str
    subject: str
    version: int
    def __init__(self, name: _Optional[str] = ..., subject: _Optional[str] = ..., version: _Optional[int] = ...) -> None: ...

class Schema(_message.Message):
    __slots__ = ("schema_type", "text", "references")
    SCHEMA_TYPE_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    REFERENCES_FIELD_NUMBER: _ClassVar[int]
    schema_type: SchemaType
    text: str
    references: _containers.RepeatedCompositeFieldContainer[SchemaReference]
    def __init__(self, schema_type: _Optional[_Union[SchemaType, str]] = ..., text: _Optional[str] = ..., references: _Optional[_Iterable[_Union[SchemaReference, _Mapping]]] = ...) -> None: ...

class SubjectVersion(_message.Message):
    __slots__ = ("subject", "version", "schema_id", "deleted")
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    SCHEMA_ID_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    subject: str
    version: int
    schema_id: int
    deleted: bool
    def __init__(self, subject: _Optional[str] = ..., version: _Optional[int] = ..., schema_id: _Optional[int] = ..., deleted: bool = ...) -> None: ...

class RegisterSchemaRequest(_message.Message):
    __slots__ = ("subject", "schema", "normalize", "version")
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    SCHEMA_FIELD_NUMBER: _ClassVar[int]
    NORMALIZE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    subject: str
    schema: Schema
    normalize: bool
    version: int
    def __init__(self, subject: _Optional[str] = ..., schema: _Optional[_Union[Schema, _Mapping]] = ..., normalize: bool = ..., version: _Optional[int] = ...) -> None: ...

class RegisterSchemaResponse(_message.Message):
    __slots__ = ("version", "created")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    CREATED_FIELD_NUMBER: _ClassVar[int]
    version: SubjectVersion
    created: bool
    def __init__(self, version: _Optional[_Union[SubjectVersion, _Mapping]] = ..., created: bool = ...) -> None: ...

class ImportSchemaRequest(_message.Message):
    __slots__ = ("subject", "schema", "schema_id", "version", "deleted")
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    SCHEMA_FIELD_NUMBER: _ClassVar[int]
    SCHEMA_ID_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    subject: str
    schema: Schema
    schema_id: int
    version: int
    deleted: bool
    def __init__(self, subject: _Optional[str] = ..., schema: _Optional[_Union[Schema, _Mapping]] = ..., schema_id: _Optional[int] = ..., version: _Optional[int] = ..., deleted: bool = ...) -> None: ...

class ImportSchemaResponse(_message.Message):
    __slots__ = ("version", "created")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    CREATED_FIELD_NUMBER: _ClassVar[int]
    version: SubjectVersion
    created: bool
    def __init__(self, version: _Optional[_Union[SubjectVersion, _Mapping]] = ..., created: bool = ...) -> None: ...

class FindSchemaRequest(_message.Message):
    __slots__ = ("subject", "schema", "normalize", "include_deleted", "serialized")
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    SCHEMA_FIELD_NUMBER: _ClassVar[int]
    NORMALIZE_FIELD_NUMBER: _ClassVar[int]
    INCLUDE_DELETED_FIELD_NUMBER: _ClassVar[int]
    SERIALIZED_FIELD_NUMBER: _ClassVar[int]
    subject: str
    schema: Schema
    normalize: bool
    include_deleted: bool
    serialized: bool
    def __init__(self, subject: _Optional[str] = ..., schema: _Optional[_Union[Schema, _Mapping]] = ..., normalize: bool = ..., include_deleted: bool = ..., serialized: bool = ...) -> None: ...

class FindSchemaResponse(_message.Message):
    __slots__ = ("version", "schema")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    SCHEMA_FIELD_NUMBER: _ClassVar[int]
    version: SubjectVersion
    schema: Schema
    def __init__(self, version: _Optional[_Union[SubjectVersion, _Mapping]] = ..., schema: _Optional[_Union[Schema, _Mapping]] = ...) -> None: ...

class CheckCompatibilityRequest(_message.Message):
    __slots__ = ("subject", "schema", "version")
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    SCHEMA_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    subject: str
    schema: Schema
    version: int
    def __init__(self, subject: _Optional[str] = ..., schema: _Optional[_Union[Schema, _Mapping]] = ..., version: _Optional[int] = ...) -> None: ...

class CheckCompatibilityResponse(_message.Message):
    __slots__ = ("problems",)
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    problems: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, problems: _Optional[_Iterable[str]] = ...) -> None: ...

class GetSchemaRequest(_message.Message):
    __slots__ = ("schema_id", "serialized")
    SCHEMA_ID_FIELD_NUMBER: _ClassVar[int]
    SERIALIZED_FIELD_NUMBER: _ClassVar[int]
    schema_id: int
    serialized: bool
    def __init__(self, schema_id: _Optional[int] = ..., serialized: bool = ...) -> None: ...

class GetSchemaResponse(_message.Message):
    __slots__ = ("schema",)
    SCHEMA_FIELD_NUMBER: _ClassVar[int]
    schema: Schema
    def __init__(self, schema: _Optional[_Union[Schema, _Mapping]] = ...) -> None: ...

class ListSchemaUsesRequest(_message.Message):
    __slots__ = ("schema_id", "include_deleted", "page_token")
    SCHEMA_ID_FIELD_NUMBER: _ClassVar[int]
    INCLUDE_DELETED_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    schema_id: int
    include_deleted: bool
    page_token: str
    def __init__(self, schema_id: _Optional[int] = ..., include_deleted: bool = ..., page_token: _Optional[str] = ...) -> None: ...

class ListSchemaUsesResponse(_message.Message):
    __slots__ = ("versions", "next_page_token")
    VERSIONS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    versions: _containers.RepeatedCompositeFieldContainer[SubjectVersion]
    next_page_token: str
    def __init__(self, versions: _Optional[_Iterable[_Union[SubjectVersion, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class ListSubjectsRequest(_message.Message):
    __slots__ = ("prefix", "include_deleted", "page_token")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    INCLUDE_DELETED_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    prefix: str
    include_deleted: bool
    page_token: str
    def __init__(self, prefix: _Optional[str] = ..., include_deleted: bool = ..., page_token: _Optional[str] = ...) -> None: ...

class ListSubjectsResponse(_message.Message):
    __slots__ = ("latest_versions", "next_page_token")
    LATEST_VERSIONS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    latest_versions: _containers.RepeatedCompositeFieldContainer[SubjectVersion]
    next_page_token: str
    def __init__(self, latest_versions: _Optional[_Iterable[_Union[SubjectVersion, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class ListSubjectVersionsRequest(_message.Message):
    __slots__ = ("subject", "include_deleted")
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    INCLUDE_DELETED_FIELD_NUMBER: _ClassVar[int]
    subject: str
    include_deleted: bool
    def __init__(self, subject: _Optional[str] = ..., include_deleted: bool = ...) -> None: ...

class ListSubjectVersionsResponse(_message.Message):
    __slots__ = ("versions",)
    VERSIONS_FIELD_NUMBER: _ClassVar[int]
    versions: _containers.RepeatedCompositeFieldContainer[SubjectVersion]
    def __init__(self, versions: _Optional[_Iterable[_Union[SubjectVersion, _Mapping]]] = ...) -> None: ...

class GetSubjectVersionRequest(_message.Message):
    __slots__ = ("subject", "version", "include_deleted", "serialized")
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    INCLUDE_DELETED_FIELD_NUMBER: _ClassVar[int]
    SERIALIZED_FIELD_NUMBER: _ClassVar[int]
    subject: str
    version: int
    include_deleted: bool
    serialized: bool
    def __init__(self, subject: _Optional[str] = ..., version: _Optional[int] = ..., include_deleted: bool = ..., serialized: bool = ...) -> None: ...

class GetSubjectVersionResponse(_message.Message):
    __slots__ = ("version", "schema")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    SCHEMA_FIELD_NUMBER: _ClassVar[int]
    version: SubjectVersion
    schema: Schema
    def __init__(self, version: _Optional[_Union[SubjectVersion, _Mapping]] = ..., schema: _Optional[_Union[Schema, _Mapping]] = ...) -> None: ...

class ListReferrersRequest(_message.Message):
    __slots__ = ("subject", "version")
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    subject: str
    version: int
    def __init__(self, subject: _Optional[str] = ..., version: _Optional[int] = ...) -> None: ...

class ListReferrersResponse(_message.Message):
    __slots__ = ("schema_ids",)
    SCHEMA_IDS_FIELD_NUMBER: _ClassVar[int]
    schema_ids: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, schema_ids: _Optional[_Iterable[int]] = ...) -> None: ...

class DeleteSubjectVersionsRequest(_message.Message):
    __slots__ = ("subject", "version", "permanent", "validate_only")
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    PERMANENT_FIELD_NUMBER: _ClassVar[int]
    VALIDATE_ONLY_FIELD_NUMBER: _ClassVar[int]
    subject: str
    version: int
    permanent: bool
    validate_only: bool
    def __init__(self, subject: _Optional[str] = ..., version: _Optional[int] = ..., permanent: bool = ..., validate_only: bool = ...) -> None: ...

class DeleteSubjectVersionsResponse(_message.Message):
    __slots__ = ("versions",)
    VERSIONS_FIELD_NUMBER: _ClassVar[int]
    versions: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, versions: _Optional[_Iterable[int]] = ...) -> None: ...

class SubjectConfig(_message.Message):
    __slots__ = ("compatibility", "normalize", "mode")
    COMPATIBILITY_FIELD_NUMBER: _ClassVar[int]
    NORMALIZE_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    compatibility: CompatibilityLevel
    normalize: bool
    mode: SubjectMode
    def __init__(self, compatibility: _Optional[_Union[CompatibilityLevel, str]] = ..., normalize: bool = ..., mode: _Optional[_Union[SubjectMode, str]] = ...) -> None: ...

class GetSubjectConfigRequest(_message.Message):
    __slots__ = ("subject",)
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    subject: str
    def __init__(self, subject: _Optional[str] = ...) -> None: ...

class GetSubjectConfigResponse(_message.Message):
    __slots__ = ("own", "effective")
    OWN_FIELD_NUMBER: _ClassVar[int]
    EFFECTIVE_FIELD_NUMBER: _ClassVar[int]
    own: SubjectConfig
    effective: SubjectConfig
    def __init__(self, own: _Optional[_Union[SubjectConfig, _Mapping]] = ..., effective: _Optional[_Union[SubjectConfig, _Mapping]] = ...) -> None: ...

class AlterSubjectConfigRequest(_message.Message):
    __slots__ = ("subject", "set", "unset", "force")
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    SET_FIELD_NUMBER: _ClassVar[int]
    UNSET_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    subject: str
    set: SubjectConfig
    unset: _containers.RepeatedScalarFieldContainer[str]
    force: bool
    def __init__(self, subject: _Optional[str] = ..., set: _Optional[_Union[SubjectConfig, _Mapping]] = ..., unset: _Optional[_Iterable[str]] = ..., force: bool = ...) -> None: ...

class AlterSubjectConfigResponse(_message.Message):
    __slots__ = ("own", "effective")
    OWN_FIELD_NUMBER: _ClassVar[int]
    EFFECTIVE_FIELD_NUMBER: _ClassVar[int]
    own: SubjectConfig
    effective: SubjectConfig
    def __init__(self, own: _Optional[_Union[SubjectConfig, _Mapping]] = ..., effective: _Optional[_Union[SubjectConfig, _Mapping]] = ...) -> None: ...
