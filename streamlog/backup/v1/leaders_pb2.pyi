from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Optional as _Optional

DESCRIPTOR: _descriptor.FileDescriptor

class BoundsRequest(_message.Message):
    __slots__ = ("is_probe",)
    IS_PROBE_FIELD_NUMBER: _ClassVar[int]
    is_probe: bool
    def __init__(self, is_probe: bool = ...) -> None: ...

class PauseRequest(_message.Message):
    __slots__ = ("cut_id",)
    CUT_ID_FIELD_NUMBER: _ClassVar[int]
    cut_id: int
    def __init__(self, cut_id: _Optional[int] = ...) -> None: ...

class PinRequest(_message.Message):
    __slots__ = ("cut_id", "known_version")
    CUT_ID_FIELD_NUMBER: _ClassVar[int]
    KNOWN_VERSION_FIELD_NUMBER: _ClassVar[int]
    cut_id: int
    known_version: str
    def __init__(self, cut_id: _Optional[int] = ..., known_version: _Optional[str] = ...) -> None: ...

class PinResponse(_message.Message):
    __slots__ = ("version",)
    VERSION_FIELD_NUMBER: _ClassVar[int]
    version: str
    def __init__(self, version: _Optional[str] = ...) -> None: ...

class Done(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...
