"""The commands that list, describe and change topics."""
