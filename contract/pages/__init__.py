"""Generates the manual's reference pages and the monitoring files from the product's definitions."""
