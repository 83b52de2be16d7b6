"""The `bench` commands, which measure a cluster's throughput through the public client."""
