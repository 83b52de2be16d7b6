"""This workload runs and checks a queue's senders, workers and operator, on any kind of cluster."""
