"""Loading, checking and reloading the certificates of a node."""
