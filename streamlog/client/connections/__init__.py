"""Everything needed to reach a cluster: transports, logins, metadata and calls to leaders."""
