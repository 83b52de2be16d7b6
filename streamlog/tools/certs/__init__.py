"""Creates and renews the certificate authorities of a cluster, and certificates for its nodes and clients."""
