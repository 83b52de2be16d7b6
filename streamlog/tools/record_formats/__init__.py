"""Reads records from lines, CSV and JSON for `streamlog produce`, and parses record templates.

An input is first split into *items*, such as lines, CSV rows or JSON objects. Each item is then parsed
into at most one record.

- `input_lines` reads the input and splits it into lines, and `input_text` converts it to UTF-8.
- `parser` parses a line as a value, as a key and a value, or by a template. `template` parses templates.
- `csv_input` reads CSV, with `csv_rows` for the rows and `csv_cells` for the types of the cells.
- `json_input` reads JSON. `json_objects` splits an array into its objects, and `json_records` reads the
  objects that describe whole records.
- `record_fields` takes a record's key and timestamp from its fields, and `field_times` parses the times.
- `schema_input` encodes keys and values with registered schemas.
"""
