"""Supports the cluster of `streamlog dev`: its directory, its API key and the warnings in its logs."""
