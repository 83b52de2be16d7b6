"""Imports the definitions that RabbitMQ has exported.

- `definitions` reads the file, and checks its shape.
- `translation` turns it into a `plan`, with the help of `policies` and `permissions`.
- `importer` compares the plan with the cluster, and carries it out.
"""
