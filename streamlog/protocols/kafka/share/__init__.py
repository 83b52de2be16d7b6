"""Share groups (KIP-932): a share group is the queue of its name, and its members are workers (ADR 40)."""
