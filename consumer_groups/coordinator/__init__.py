"""The group coordinator's state machine: its state, decisions, replay, encoding and queries."""
