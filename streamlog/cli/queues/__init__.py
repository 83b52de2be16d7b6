"""The `streamlog queue` and `streamlog schedule` commands."""
