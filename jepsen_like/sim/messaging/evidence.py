"""This module defines the queues of a messaging seed, and the record of what happened to them.

A *moment* is a number that rises with every recorded event on any node. Unlike virtual time, it
also orders the events within one turn of an event loop.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from math import inf
from typing import Final
from unittest.mock import patch

from streamlog.messaging.hosts.consumers import LinkAttachment
from streamlog.messaging.hosts.host import QueueHost
from streamlog.messaging.transport.link_transport import Respond
from streamlog.messaging.v1 import links_pb2 as pb
from streamlog.model.messaging.names import TOPIC_PREFIX

PLAIN: Final = "plain"
SPECIAL: Final = "special"
"""The queue whose arguments depend on the seed."""
FORWARDED: Final = "forwarded"
"""The queue that gets all dead letters, the delayed messages and the records of LOG."""
PERMANENT: Final = (PLAIN, SPECIAL, FORWARDED)
RECREATED: Final = "recreated"
AUTO_DELETE: Final = "auto-delete"
TRANSIENT: Final = "transient"
LOG: Final = "mq-log"
"""The topic that is both a destination and a source."""
TO_LOG: Final = TOPIC_PREFIX + LOG
DIRECT: Final = "amq.direct"
FANOUT: Final = "amq.fanout"
DELAYED: Final = "delayed"
LEASE_BYTES: Final = 8
"""The end of a receipt names the delivery, and the rest names the message."""
STEADY_KEY: Final = "steady"
"""The routing key whose bindings are never removed."""


@dataclass(slots=True)
class Publish:
    """A published message. Its body is the moment of the publish."""

    channel: str
    exchange: str
    key: str
    priority: int
    confirmed: float = inf


@dataclass(slots=True)
class Change:
    """A bind or an unbind. One that was never answered may take effect at any later moment."""

    binds: bool
    queue_id: int
    began: int
    answered: float = inf


@dataclass(slots=True)
class Delivery:
    """A copy of a message that has reached a client."""

    queue: str
    queue_id: int
    message: int
    origin: str
    """The queue, topic or delayed exchange to which the publisher sent the message."""
    consumer: str
    node: int
    redelivered: bool
    sent: int
    arrived: int
    is_acknowledged: bool = False
    committed: float = inf
    """The moment at which a flush of the acknowledgement returned."""


@dataclass(slots=True)
class Copies:
    """The copies of messages that the hosts of queues have sent, as `stamping` records them."""

    unbroken: dict[int, list[int]] = field(default_factory=dict)
    """For each sent copy, the earlier copies whose links its host still had at that moment."""
    first_sent: dict[tuple[str, int], int] = field(default_factory=dict)
    """When any host first sent a message, by queue and message."""
    stored_twice: list[tuple[str, int]] = field(default_factory=list)
    """The queue and the message, whenever one host has sent a message under two ids."""
    moment: int = 0

    def now(self) -> int:
        """Return a new moment."""
        self.moment += 1
        return self.moment


@dataclass(slots=True)
class Evidence(Copies):
    """Everything that the checks need."""

    publishes: dict[int, Publish] = field(default_factory=dict)
    changes: dict[str, dict[str, list[Change]]] = field(default_factory=dict)
    """The changes of the bindings of DIRECT, by routing key and destination."""
    deliveries: list[Delivery] = field(default_factory=list)
    logged: list[int] = field(default_factory=list)
    """The messages in LOG, in order."""


@contextmanager
def stamping(evidence: Copies) -> Iterator[None]:
    """Add to the body of each delivered copy the moment at which it leaves its host.

    A body that ends with enough spaces keeps its length.
    """
    receive = QueueHost.handle_request
    copies: dict[tuple[QueueHost, bytes], dict[int, LinkAttachment]] = {}
    ids: dict[tuple[QueueHost, bytes], bytes] = {}

    def stamp(
        host: QueueHost, to: LinkAttachment, send: Respond, response: pb.CarryResponse
    ) -> None:
        pairs = [zip(each.receipts, each.records, strict=True) for each in response.deliveries]
        for receipt, record in chain(*pairs):
            if not receipt.startswith(ids.setdefault((host, record.value), receipt[:-LEASE_BYTES])):
                evidence.stored_twice.append((host.queue.name, int(record.value)))
            earlier, sent = copies.setdefault((host, record.value), {}), evidence.now()
            evidence.unbroken[sent] = [
                at for at, by in earlier.items() if by in host.attached_links
            ]
            earlier[sent] = to
            evidence.first_sent.setdefault((host.queue.name, int(record.value)), sent)
            record.value = (b"%d %d" % (int(record.value), sent)).ljust(len(record.value))
        send(response)

    def tapped(host: QueueHost, attachment: LinkAttachment, request: pb.CarryRequest) -> None:
        if request.HasField("attach"):
            attachment.send = partial(stamp, host, attachment, attachment.send)
        receive(host, attachment, request)

    with patch.object(QueueHost, "handle_request", tapped):
        yield
