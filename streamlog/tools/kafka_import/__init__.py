"""Copies topics and the offsets of consumer groups from a Kafka cluster, for `streamlog import kafka`.

The Kafka cluster is called the *source*, and the streamlog cluster the *destination*.

- `session` connects to both clusters and plans the import, and `importer` runs it.
- `source` reads from Kafka, with the TLS and SASL settings that `properties` reads from a file.
- `topics` plans and creates the destination topics, whose settings `settings` translates.
- `partition_copy` copies one partition, and `checkpoints` stores its progress.
- `groups` translates and commits the offsets of consumer groups.
"""
