"""Kafka's APIs for transactions: `producers` serves the producers, and `inspection` the tools."""
