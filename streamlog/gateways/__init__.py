"""Separate processes that serve another broker's API by calling a cluster through the client."""
