"""The message that all protocols exchange, and its route through the exchange `amq.topic`."""

from typing import NamedTuple

from tests.support.patience import deadline

KEY = "pairs.kitchen"


class Message(NamedTuple):
    key: str
    body: bytes
    content_type: str | None
    correlation_id: str | None
    headers: dict[str, str]

    @property
    def record_headers(self):
        """The headers for protocols that have no standard properties."""
        return self.headers | {
            "streamlog.content_type": self.content_type,
            "streamlog.correlation_id": self.correlation_id,
        }

    @classmethod
    def of_record(cls, key, body, pairs):
        headers = {name: value.decode() for name, value in pairs if name != "streamlog.original"}
        standard = headers.get("streamlog.content_type"), headers.get("streamlog.correlation_id")
        return cls(key.decode(), body, *standard, headers)

    def without_properties(self):
        return Message(self.key, self.body, None, None, {})

    def without_metadata(self):
        """Leave out the headers in which a protocol records its own details."""
        own = {k: v for k, v in self.headers.items() if not k.startswith(("streamlog.", "aws."))}
        if own.get("priority") == "4":  # This is the default in AMQP 1.0.
            del own["priority"]
        return self._replace(headers=own)


def bind_topics(client, name, create=True):
    """Connect the topic NAME-in to the exchange, and the exchange to NAME-out."""
    admin, source, destination = client.admin(), f"{name}-in", f"{name}-out"
    for topic in (source, destination) if create else ():
        admin.create_topic(topic, partitions=1)
    admin.declare_binding(source, "amq.topic", source_kind="topic", destination_kind="exchange")
    admin.declare_binding("amq.topic", destination, key=KEY, destination_kind="topic")
    return source, destination


def first(poll):
    """Call `poll` until it returns a list that is not empty, and return the first item."""
    in_time = deadline()
    while not (found := poll()):
        in_time()
    return found[0]
