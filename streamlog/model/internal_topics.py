"""Names the internal topics, in which the cluster keeps its own state.

Their names begin with two underscores. Users with permission can read and describe them, but only
nodes create, write to or change them.
"""

from __future__ import annotations

from typing import Final

from streamlog.model.errors import Reason, StreamlogError

INTERNAL_PREFIX: Final = "__"
CONSUMER_OFFSETS_TOPIC: Final = "__consumer_offsets"
"""The topic that holds the logs of the consumer groups' coordinators."""
ERASURES_TOPIC: Final = "__erasures"
"""The topic that holds the list of erasures, for backups."""
MAILBOXES_TOPIC: Final = "__mailboxes"
"""The topic that holds the messages which wait for MQTT subscribers. No coordinator replays it."""
MESSAGING_TOPIC: Final = "__messaging"
"""The topic that holds the catalog of virtual hosts, exchanges, queues and bindings."""
QUEUES_TOPIC: Final = "__queues"
"""The topic that holds the logs of the queues' coordinators."""
SCHEDULES_TOPIC: Final = "__schedules"
"""The topic that holds the logs of the scheduled messages' coordinators."""
SCHEMAS_TOPIC: Final = "__schemas"
"""The topic that holds the log of the schema registry."""
SESSIONS_TOPIC: Final = "__sessions"
"""The topic that holds the logs of the hubs over which MQTT's sessions are spread."""
TRANSACTIONS_TOPIC: Final = "__transactions"
"""The topic that holds the logs of the transactions' coordinators."""
NODE_TRANSACTIONAL_ID_PREFIX: Final = f"{MESSAGING_TOPIC}."
"""The prefix of the transactional ids under which nodes commit for the clients of message brokers."""


def is_internal(name: str) -> bool:
    """Return whether the name is reserved for internal topics."""
    return name.startswith(INTERNAL_PREFIX)


def check_not_internal(name: str) -> None:
    """Raise StreamlogError(INTERNAL_TOPIC) if the name is reserved for internal topics."""
    if is_internal(name):
        raise StreamlogError(
            Reason.INTERNAL_TOPIC,
            f"topic {name[:249]!a} is reserved: users cannot create, change, write to or delete"
            f" a topic whose name begins with {INTERNAL_PREFIX!r}",
            {"topic": name[:249]},
        )
