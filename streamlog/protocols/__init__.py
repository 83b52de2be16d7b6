"""The wire protocols that a node serves, one folder each.

- `native` is streamlog's own gRPC API.
- `kafka` is Kafka's binary protocol.
- `amqp` is AMQP 0-9-1, the protocol of RabbitMQ's clients.
- `amqp1` is AMQP 1.0, the protocol of Qpid JMS. It shares the listeners of `amqp`.
- `mqtt` is MQTT, the protocol of devices.
- `stomp` is STOMP, the text protocol of browsers and scripts.
- `redis` is the messaging part of Redis: pub/sub, lists and streams.
- `nats` is core NATS, without JetStream.
- `servicebus` is Azure Service Bus, which builds on `amqp1`.
- `messaging` has what the protocols of message brokers share.
- `connections` and `byte_streams` serve all protocols that run directly on TCP.

A protocol decodes requests and encodes responses. It leaves the work to `partitions`, `groups`,
`queues` and `messaging`, which all protocols share.
"""
