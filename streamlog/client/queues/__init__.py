"""The client's side of queues: sending, receiving, workers, schedules and administration."""
