"""Collects the notices that the hub has for the connections of one node.

Invariant: a notice is handed out only after the round that made it is committed.
"""

from __future__ import annotations

from collections import deque
from typing import Any, Final

from streamlog.messaging.hub.rows import Message, Sender, Session
from streamlog.messaging.v1 import hub_pb2 as pb

NOTICES_MAX: Final = 200_000
WAITING_BYTES_MAX: Final = 64 << 20
"""QoS 0 messages are dropped while a node is behind by either amount. Mailboxes bound the others."""
RESPONSE_NOTICES: Final = 1_000
RESPONSE_BYTES: Final = 1 << 20
HUB_MEMBERS: Final = range(1, 1_000)
"""A hub that forwards messages gives its number plus 1 as its member. A process has a random id."""


class Audience:
    """One node's process, or another hub, as this hub knows it."""

    def __init__(self, sender: Sender) -> None:
        self.sender, self.generation = sender, 0
        self.is_hub = sender.member in HUB_MEMBERS
        self.sessions: dict[int, Session] = {}
        """The sessions by the numbers of their connections."""
        self._notices: deque[tuple[Message | None, int, dict[str, Any]]] = deque()
        self._size_bytes = 0
        self.ready = 0
        """How many of the first notices may be handed out."""

    @property
    def has_room(self) -> bool:
        """Whether the node may get a further QoS 0 message."""
        return len(self._notices) < NOTICES_MAX and self._size_bytes < WAITING_BYTES_MAX

    def add(self, message: Message | None, **fields: Any) -> None:
        """Add a notice with these fields. A message that goes to many connections counts once."""
        is_counted = self._notices and self._notices[-1][0] is message
        size_bytes = 0 if message is None or is_counted else len(message.record)
        self._notices.append((message, size_bytes, fields))
        self._size_bytes += size_bytes

    def committed(self) -> None:
        """Allow all notices so far to be handed out."""
        self.ready = len(self._notices)

    def drop_copies(self) -> None:
        """Forget the QoS 1 and 2 deliveries, because they are about to be sent again in order."""
        self._notices = deque(each for each in self._notices if not each[2].get("copy"))
        self._size_bytes, self.ready = sum([size for _, size, _ in self._notices]), 0

    def take(self) -> pb.ListenResponse:
        """Hand out the next notices."""
        response, room = pb.ListenResponse(), RESPONSE_BYTES
        positions: dict[Message | None, int] = {None: 0}
        for _ in range(min(self.ready, RESPONSE_NOTICES)):
            message, size_bytes, fields = self._notices[0]
            if message and message not in positions:
                if room <= 0:
                    break
                positions[message], room = len(positions), room - len(message.record)
                response.messages.add(record=message.record, expires_at_ms=message.expires_at_ms)
            response.notices.add(message=positions[message], **fields)
            self._notices.popleft()
            self._size_bytes -= size_bytes
            self.ready -= 1
        return response


class Audiences(dict[int, Audience]):
    """The audiences by the ids of their processes. A missing one is created."""

    def __init__(self) -> None:
        self.former: dict[int, Sender] = {}
        """The last batches of the processes that have left the catalog."""

    def __missing__(self, member: int) -> Audience:
        return self.setdefault(member, Audience(self.former.pop(member, Sender(member))))
