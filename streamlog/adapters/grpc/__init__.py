"""The gRPC server that clients connect to, and its limits on connections."""
