"""The administration of topics, consumer groups, access and nodes, with its result types."""
