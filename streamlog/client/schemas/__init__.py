"""Reads and writes records whose schemas are in the cluster's schema registry.

- `cache` fetches and parses schemas by their ids.
- `serializer` and `deserializer` are what applications use.
- `shapes` describes an application's class by its annotations. `derivation` makes a schema of that
  description, and `objects` converts between the class and plain values.
- `round_trip` refuses the values that a reader of the same class would not get back.
- `decoding` decodes whatever it can, for tools that show records.

The client imports these modules on first use, so other programs neither wait for them nor need the
extra `schemas`.
"""
