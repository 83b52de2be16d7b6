"""Runs the HTTP servers for a node's health and metrics, for the console and for the gateways."""
