"""Who may do what, as values and pure functions that nodes and clients share (docs/explanation/security-model.md)."""
