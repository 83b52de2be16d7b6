"""Implements Protocol Buffers, for proto2, proto3 and edition 2023.

Both spellings of a schema become a FileDescriptorProto, which the `protobuf` library validates and
builds message classes from. The canonical text is printed from that descriptor.

- `schema` is the entry point.
- `tokens` and `grammar` read a .proto file, and `printing` writes one.
- `imports` finds the imported files, `linking` resolves names, and `options` interprets options.
- `evolution` decides whether one file can read the data of another.
- `wire` checks the bytes of a payload, and `values` converts between messages and plain values.
- `fields` hides the differences between versions of the library.

The parser is our own, and the tests compare it with protoc. protoc itself reads only from the file
system, and so does its Rust port protoxy. proto-schema-parser skips over syntax errors.
"""
