"""AdminService, the gRPC API for topics, nodes and the placement of partitions."""
