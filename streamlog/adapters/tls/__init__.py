"""Loads, validates and reloads the certificates of a node."""
