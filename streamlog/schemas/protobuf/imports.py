"""Finds the files that a .proto file imports, among its references and the well-known files."""

from __future__ import annotations

import importlib
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from typing import Final

from google.protobuf.descriptor_pb2 import FileDescriptorProto

from streamlog.schemas.errors import short_repr
from streamlog.schemas.protobuf.tokens import invalid_protobuf_error

_GOOGLE_FILES_BY_FOLDER: Final = {
    "google/protobuf": "any api descriptor duration empty field_mask source_context struct "
    "timestamp type wrappers",
    "google/type": "calendar_period color date datetime dayofweek decimal expr fraction interval "
    "latlng localized_text money month phone_number postal_address quaternion timeofday",
}
_MODULE_BY_FILE_NAME: Final = {
    f"{folder}/{name}.proto": f"{folder.replace('/', '.')}.{name}_pb2"
    for folder, names in _GOOGLE_FILES_BY_FOLDER.items()
    for name in names.split()
}
CONFLUENT_FILES: Final = {
    "confluent/meta.proto": """
        syntax = "proto3";
        package confluent;
        import "google/protobuf/descriptor.proto";
        message Meta {
          string doc = 1; map<string, string> params = 2; repeated string tags = 3;
          repeated Rule rules = 4;
        }
        message Rule { string name = 1; string doc = 2; string expr = 3; string sql = 4; }
        extend google.protobuf.FileOptions { Meta file_meta = 1088; }
        extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
        extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
        extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
        extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }
    """,
    "confluent/type/decimal.proto": """
        syntax = "proto3";
        package confluent.type;
        message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }
    """,
    "confluent/type/variant.proto": """
        syntax = "proto3";
        package confluent.type;
        message Variant { bytes metadata = 1; bytes value = 2; }
    """,
}
"""The text of the .proto files that Confluent's serializers import without registering them, by name."""


@dataclass(frozen=True, slots=True)
class LinkedProtoFile:
    """A parsed .proto file whose type names are resolved, with its imports. It is never changed."""

    descriptor: FileDescriptorProto
    imports: Mapping[str, LinkedProtoFile]
    """Everything that the file imports, directly or not. Each file comes after its own imports."""


@cache
def google_file(name: str) -> LinkedProtoFile | None:
    """Return one of Google's well-known files, or None for any other name."""
    if name not in _MODULE_BY_FILE_NAME:
        return None
    serialized_descriptor = importlib.import_module(
        _MODULE_BY_FILE_NAME[name]
    ).DESCRIPTOR.serialized_pb
    descriptor = FileDescriptorProto.FromString(serialized_descriptor)
    direct_imports = {
        import_name: file
        for import_name in descriptor.dependency
        if (file := google_file(import_name))
    }
    return LinkedProtoFile(descriptor, with_transitive_imports(direct_imports))


def with_transitive_imports(
    direct_imports: Mapping[str, LinkedProtoFile],
) -> dict[str, LinkedProtoFile]:
    """Return the files and everything that they import, each after its own imports."""
    files: dict[str, LinkedProtoFile] = {}
    for direct_name, direct_file in direct_imports.items():
        for name, file in (*direct_file.imports.items(), (direct_name, direct_file)):
            existing_file = files.setdefault(name, file)
            if existing_file is not file and existing_file.descriptor != file.descriptor:
                problem = (
                    f"two different versions of {short_repr(name)} are imported. Refer to only one"
                )
                raise invalid_protobuf_error(f"the import {short_repr(direct_name)}", problem)
    return files


def visible_imports(
    descriptor: FileDescriptorProto, files: Mapping[str, LinkedProtoFile]
) -> list[FileDescriptorProto]:
    """Return the files whose declarations a .proto file may use: its imports and their public imports."""
    names = list(descriptor.dependency)
    for name in names:
        imported_descriptor = files[name].descriptor
        public_imports = (
            imported_descriptor.dependency[index] for index in imported_descriptor.public_dependency
        )
        names += [import_name for import_name in public_imports if import_name not in names]
    return [files[name].descriptor for name in names]
