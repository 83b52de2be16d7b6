"""The APIs of this folder."""

from streamlog.kafka.api import AnyApi, Parts


def apis(parts: Parts) -> list[AnyApi]:
    """Of one node."""
    return []
