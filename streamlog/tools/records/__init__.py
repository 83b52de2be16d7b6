"""Writes an input to a topic and reads topics to an output, for `produce` and `consume`."""
