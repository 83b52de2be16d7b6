"""These tools try to break streamlog with a deterministic simulator, faults and history checkers."""
