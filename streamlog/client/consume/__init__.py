"""The consumer, which fetches batches from leaders and returns their records in order."""
