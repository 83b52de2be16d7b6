"""`export` and `query`. Only `commands` may be imported without the extras."""
