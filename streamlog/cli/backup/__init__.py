"""The `streamlog backup` commands. `streamlog.tools.backup` does their work."""
