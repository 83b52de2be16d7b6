"""HTTP servers: health and metrics of a node, the console and the gateways."""
