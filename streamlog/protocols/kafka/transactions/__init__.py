"""Kafka's APIs for transactions.

- `apis` lists the APIs with their handlers.
- `producers` gives out producer ids, and serves the requests of transactional producers.
- `inspection` lists, describes and aborts transactions for Kafka's tools.
"""
