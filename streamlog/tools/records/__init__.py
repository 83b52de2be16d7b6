"""Writes an input to a topic and reads topics to an output, for `produce` and `consume`.

- `producing` sends the input, and `deliveries` tracks which of its records failed.
- `consuming` reads ranges of partitions, and `group_consuming` reads as a member of a consumer group.
- `selection` finds the partitions that the user named.
"""
