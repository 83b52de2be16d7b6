"""This package runs the same work on streamlog and on other systems, on one machine."""
