"""LogService, the gRPC API for producing and fetching batches."""
