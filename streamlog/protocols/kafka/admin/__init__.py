"""Kafka's APIs for metadata and administration.

- `apis` lists the APIs with their handlers.
- `metadata`, `topic_partitions` and `quorum` describe the cluster.
- `topics` and `configs` manage topics and their settings.
- `replicas` and `elections` move replicas and leaders.
- `acls` and `users` manage permissions and credentials, and describe quotas.
- `entries` handles the entries of a request one by one, and `leaders` waits for elections.
"""
