"""Generates load and measures latency, for `streamlog bench`."""
