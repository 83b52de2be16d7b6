"""Queues in the client: their administration, and the workers that receive from them."""
