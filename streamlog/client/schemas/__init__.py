"""Reads and writes records whose schemas are in the cluster's schema registry.

- `cache` fetches and parses schemas by their ids.
- `serializer` and `deserializer` are what applications use.
- `shapes` describes an application's class by its annotations. `derivation` makes a schema of that
  description, and `objects` converts between the class and plain values.
- `round_trip` refuses to serialize a value that would be deserialized as something else.
- `decoding` decodes whatever it can, for tools that show records.

The client imports these modules on first use, so other programs neither wait for them nor need the
extra `schemas`.
"""
