"""Rebuilds usable logs from the files left by a shutdown or crash, and reports any damage."""
