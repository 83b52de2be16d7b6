"""Separate processes that serve another broker's API by calling a cluster through the client.

- `sqs` serves Amazon SQS and SNS, and `pubsub` serves Google Cloud Pub/Sub.
- `registry` serves the REST API of Confluent's Schema Registry.
- `rabbitmq` serves RabbitMQ's management API.
- `rest` has the logins, limits and routing of a REST API.
- `logins` caches a client for each caller's credential, and `log` writes a gateway's own log.
"""
