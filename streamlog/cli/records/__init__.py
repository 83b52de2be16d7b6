"""The `produce` and `consume` commands, which convert between text and records.

- `produce` writes records, and `report` prints where each one was stored.
- `input_options` chooses the format of the input, and `schema_options` chooses the schemas.
- `consume` reads records. `printer` formats them, and `decoding` decodes those that have a schema.
- `positions` parses log positions, such as the value of `--from`.
"""
