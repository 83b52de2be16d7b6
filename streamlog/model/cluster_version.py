"""The cluster version: what nodes of different releases may use together.

An older node stops at a metadata record that it does not know. So whatever is new there, in formats,
or in what nodes say to each other, waits until operators raise the cluster's version, which they can
as soon as all nodes know it. Until then every node can go back to the release before.

| version | since | what it lets nodes use |
|---|---|---|
| 1 | the first | what that one had |
| 2 | the next | addresses of further listeners, in the registrations of nodes |
| 3 | the next | users, API keys, roles, ACLs and quotas |
| 4 | the next | batches in Kafka's format, groups of Kafka's clients, reading from followers |
| 5 | the next | queues |
| 6 | the next | queues that hold retention back |

A new cluster begins with the newest version that its first node knows.
"""

from typing import Final

FIRST: Final = 1
LISTENERS: Final = 2
ACCESS: Final = 3
KAFKA: Final = 4
QUEUES: Final = 5
RETENTION_HOLDS: Final = 6
NEWEST: Final = 6
"""That this software knows. What is new asks `MetadataState.cluster_version`."""


def version_needed(what: str, needed: int, has: int) -> str:
    """The text of a refusal; `what` in the plural."""
    how = "upgrade all nodes, then `streamlog cluster raise-version`"
    return f"{what} need cluster version {needed}, and the cluster has {has}: {how}"
