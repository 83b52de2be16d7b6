"""The `produce` and `consume` commands, which convert between text and records."""
