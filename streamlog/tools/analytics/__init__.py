"""Exports topics to files and runs SQL over them, for `streamlog export` and `streamlog query`."""
