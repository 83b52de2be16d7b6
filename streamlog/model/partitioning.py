"""How partitions are identified."""

PartitionId = tuple[int, int]
"""The id of a topic and the number of one of its partitions."""
