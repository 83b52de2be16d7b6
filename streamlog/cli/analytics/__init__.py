"""The `export` and `query` commands. Only `commands` can be imported without the extras."""
