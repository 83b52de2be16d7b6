"""Runs the gRPC server that clients connect to, and enforces its limits on connections."""
