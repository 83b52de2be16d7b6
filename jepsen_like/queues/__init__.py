"""A queue with its senders, workers and operator, for simulated and real clusters; what must hold of it."""
