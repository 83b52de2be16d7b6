"""Carries messages between nodes, in batches that all connections of a node share.

- `writers` stores routed messages in batches, and `destinations` keeps the writers of one node.
- `link` is the writer for a queue, and also carries deliveries. `link_transport` carries all links
  from one node to another.
- `hub_directory` knows the hubs of MQTT's sessions, and `hub_client` connects the node to each.
  `publish_order` keeps an MQTT 3 client's later messages behind a refused one.
- `live_relay` carries messages to the subscribers of Redis and NATS, at most once and without
  storing them. `live_routes` lists the node's subscriptions in the catalog (ADR 70).
- `decoded_message` holds a message from a hub or the relay once for all its subscribers on a node.
- `stream` reads and trims a topic as a Redis stream, `stream_writer` appends to it, and
  `stream_entries` converts between entries and records.
- `transactional_producers` keeps the node's transactional ids, and repeats interrupted transactions.
"""
