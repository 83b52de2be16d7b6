"""Reads records from lines, CSV and JSON for `streamlog produce`, and parses record templates."""
