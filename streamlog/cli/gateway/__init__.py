"""`streamlog gateway`: processes that speak the protocols of other brokers."""
