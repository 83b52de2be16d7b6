"""Keep current prices in memory, and react when one changes.

A compacted topic keeps the latest record of each key. A table loads it into a mapping, and follows it.

Usage: python -m examples.price_table [--bootstrap HOST:PORT]
"""

from __future__ import annotations

from examples.target import bootstrap, make_topic
from streamlog.client.sync import Client

TOPIC = "example-prices"


def main() -> None:
    """Load two prices, then watch one rise and the other disappear."""
    addresses = bootstrap(__doc__)
    make_topic(addresses, TOPIC, partitions=1, config={"cleanup.policy": "compact"})
    with Client(addresses) as client:
        producer = client.producer(key_serializer=str.encode)
        producer.send(TOPIC, b"250", key="tea")
        producer.send(TOPIC, b"300", key="coffee")
        with client.table(TOPIC, key_deserializer=bytes.decode, value_deserializer=int) as prices:
            print("loaded:", sorted(prices.items()))
            changes = prices.watch()
            producer.send(TOPIC, b"280", key="tea")
            producer.send(TOPIC, None, key="coffee")  # A null value deletes the key.
            prices.catch_up()
            while change := changes.get(timeout_ms=0):
                print(f"{change.key}: {change.previous} -> {change.value}")
            print("now:", prices.copy())


if __name__ == "__main__":
    main()
