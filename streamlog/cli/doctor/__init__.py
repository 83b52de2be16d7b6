"""The `streamlog doctor` and `streamlog debug bundle` commands."""
