"""`streamlog certs`: the CAs of a cluster, and certificates for its nodes and clients."""
