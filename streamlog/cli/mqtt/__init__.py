"""The `streamlog mqtt` commands."""
