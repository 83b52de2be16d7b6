"""Exports topics to files and runs SQL over them, for `streamlog export` and `streamlog query`.

- `source` turns the options of both commands into offset ranges and columns.
- `export` runs an export. `file_formats` encodes its batches, and `partial_export` keeps the files from
  which an interrupted export resumes.
- `query` runs SQL in DuckDB.
- `threads` runs blocking work in a thread, and stops it on cancellation.
"""
