"""The `streamlog transaction` commands."""
