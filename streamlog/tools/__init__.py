"""Programs for operators and developers. `streamlog.cli` parses their options and prints their results."""
