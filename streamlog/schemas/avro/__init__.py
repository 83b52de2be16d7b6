"""Implements Apache Avro, following version 1.12 of its specification.

- `schema` is the entry point. It also has fastavro parse the schema and write payloads.
- `types` links a schema's JSON into a graph of types, and `printing` writes the graph as text.
- `resolution` decides whether one type can read the data of another.
- `reading` decodes payloads, and `writing` prepares values for fastavro.
- `logical` converts dates, times, decimals and UUIDs.
"""
