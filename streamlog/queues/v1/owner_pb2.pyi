from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Optional as _Optional

DESCRIPTOR: _descriptor.FileDescriptor

class Owner(_message.Message):
    __slots__ = ("user", "given_roles")
    USER_FIELD_NUMBER: _ClassVar[int]
    GIVEN_ROLES_FIELD_NUMBER: _ClassVar[int]
    user: str
    given_roles: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, user: _Optional[str] = ..., given_roles: _Optional[_Iterable[str]] = ...) -> None: ...
