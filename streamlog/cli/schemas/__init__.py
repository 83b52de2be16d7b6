"""The `streamlog schema` commands."""
