"""The producer, which collects records into batches and sends them to their leaders."""
