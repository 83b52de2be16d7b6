"""The `streamlog export` and `streamlog query` commands, which write topics to files and run SQL.

Only the module `commands` can be imported without the optional dependencies, such as pyarrow.
"""
