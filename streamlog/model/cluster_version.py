"""Defines the cluster version, which decides which features nodes of different releases may use.

An older node stops when it reads a metadata record that it does not know. New metadata records, new
formats and new messages between nodes therefore stay unused until operators raise the cluster
version. They can do so once all nodes support it. Until then, any node can be downgraded to the
previous release.

| version | what it enables |
|---|---|
| 1 | the features of the first release |
| 2 | addresses of additional listeners in the registrations of nodes |
| 3 | users, API keys, roles, ACLs and quotas |
| 4 | batches in Kafka's format, consumer groups of Kafka's clients, reading from followers |
| 5 | queues |
| 6 | queues that hold retention back |
| 7 | runs of messages and reservations in the stored state of queues |
| 8 | dense offsets in new topics (ADR 56) |
| 9 | compaction, merging of batches, erasure, and trims inside a batch (ADR 57) |
| 10 | the schema registry, and ACLs on subjects (ADR 59) |
| 11 | transactions, and ACLs on transactional ids (ADR 58) |
| 12 | topics that validate records against the schema registry (ADR 60) |
| 13 | backups (ADR 61), hosts (ADR 62), controller reports (ADR 63) and tiered storage (ADR 65) |
| 13 | fingerprints of scheduled messages that leave out the trace context |
| 14 | the messaging core with its AMQP listeners, and ACLs on exchanges (ADR 66) |
| 15 | MQTT, and ACLs on its topics (ADR 67); STOMP and AMQP 1.0 (ADR 68) |
| 16 | seeks of queues (ADR 69), live subscriptions (ADR 70), lists and streams (ADR 71) |
| 16 | the locks, rules and message sessions of Service Bus (ADR 72) |
| 17 | API keys that verify shared access signatures (ADR 72) |
| 17 | fences before the conditional deletion of stored queues (ADR 66), and their delayed retries |
| 17 | imported schemas with invalid Avro defaults, and registrations with a version (ADR 59) |
| 17 | ACLs on prefixes of MQTT topics |
| 17 | postponed messages in queues that are ordered per key (ADR 36) |
| 17 | cleaning orders that repeat the position of the last erasure, for tables |
| 17 | the list of the nodes that hold a stored queue's messages (ADR 66) |
| 18 | queues and the hub as parts of transactions (ADR 74) |
| 18 | the backlogs of MQTT sessions on disk (ADR 75) |
| 18 | the setting `purpose` of topics, which raising the version gives to existing ones |
| 19 | a check that a new user inherits no MQTT sessions of a deleted one, even during a failover |
| 19 | queues that refuse publishes report how much of a repeated batch they have stored |
| 20 | MQTT sessions in several hubs (ADR 77) |
| 21 | the subscriptions of clean MQTT sessions at a hub on their client's node (ADR 80) |

A new cluster starts with the newest version that its first node supports.
"""

from typing import Final

FIRST_VERSION: Final = 1
VERSION_WITH_LISTENERS: Final = 2
VERSION_WITH_ACLS: Final = 3
VERSION_WITH_KAFKA: Final = 4
VERSION_WITH_QUEUES: Final = 5
VERSION_WITH_RETENTION_HOLDS: Final = 6
VERSION_WITH_QUEUE_RUNS: Final = 7
VERSION_WITH_DENSE_OFFSETS: Final = 8
VERSION_WITH_COMPACTION: Final = 9
VERSION_WITH_SCHEMA_REGISTRY: Final = 10
VERSION_WITH_TRANSACTIONS: Final = 11
VERSION_WITH_SCHEMA_VALIDATION: Final = 12
VERSION_WITH_RESTORE: Final = 13
VERSION_WITH_HOSTS: Final = 13
VERSION_WITH_CONTROLLER_REPORTS: Final = 13
VERSION_WITH_TRACED_SCHEDULES: Final = 13
VERSION_WITH_TIERED_STORAGE: Final = 13
VERSION_WITH_MESSAGING: Final = 14
VERSION_WITH_MQTT: Final = 15
VERSION_WITH_STREAMS: Final = 16
VERSION_WITH_SHARED_ACCESS: Final = 17
VERSION_WITH_QUEUE_FENCES: Final = 17
VERSION_WITH_DELAYED_RETRIES: Final = 17
VERSION_WITH_UNCHECKED_DEFAULTS: Final = 17
VERSION_WITH_EXPLICIT_SCHEMA_NUMBERS: Final = 17
VERSION_WITH_MQTT_PREFIXES: Final = 17
VERSION_WITH_POSTPONED_KEYS: Final = 17
VERSION_WITH_LAST_ERASURE: Final = 17
VERSION_WITH_QUEUE_RECIPIENTS: Final = 17
VERSION_WITH_QUEUE_TRANSACTIONS: Final = 18
VERSION_WITH_MAILBOXES_ON_DISK: Final = 18
VERSION_WITH_TOPIC_PURPOSES: Final = 18
VERSION_WITH_DELETED_USER_CHECKS: Final = 19
VERSION_WITH_COUNTED_REPEATS: Final = 19
VERSION_WITH_MULTIPLE_HUBS: Final = 20
VERSION_WITH_NEARBY_GUESTS: Final = 21
NEWEST_VERSION: Final = 21
"""The newest cluster version that this release supports.

To decide whether it may use a feature, code must check `MetadataState.cluster_version`, not this.
"""


def version_needed_message(feature_name: str, required_version: int, current_version: int) -> str:
    """Return an error message that says that a feature needs a higher cluster version.

    `feature_name` names the feature in the plural, such as "transactions".
    """
    upgrade_hint = "upgrade all nodes, then run `streamlog cluster raise-version`"
    return f"{feature_name} need cluster version {required_version}, and the cluster has {current_version}: {upgrade_hint}"
