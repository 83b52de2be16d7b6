"""The `streamlog group` commands, which inspect and change consumer groups."""
