"""Declares the settings of nodes, topics and queues, each with its default, range and description.

- `node`, `topic` and `queue` declare the settings, and `live` holds those of a running node.
- `setting` defines the basic types of settings, and `quantity` parses times and sizes with units.
- `address`, `host`, `origins` and `proxies` define the special types of a node's settings.
- `listener_protocols` lists the protocols that a listener can serve.
- `security` resolves and checks the TLS and login settings.
- `kafka_topic` translates topic settings from and to Kafka's.
"""
