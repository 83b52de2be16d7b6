"""`streamlog queue`: queues, their messages and their dead letters."""
