"""Finds the topics and partitions that requests name, and chooses the error codes for readers."""

from __future__ import annotations

from typing import Final

from replication.ports import IncomingCall
from streamlog.cluster.metadata.state import Topic
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import is_internal
from streamlog.partitions.partition import LocalPartition
from streamlog.protocols.kafka.api import KafkaNodeServices
from streamlog.protocols.kafka.errors import ErrorCode, error_code_for_leader_retry
from streamlog.serving.error_mapping import to_streamlog_error

_CODES_KEPT_FOR_CONSUMERS: Final = (
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.KAFKA_STORAGE_ERROR,
)


def find_topic(node_services: KafkaNodeServices, call: IncomingCall, name: str) -> Topic:
    """Return the named topic, or raise UNKNOWN_TOPIC.

    A caller without permission gets PERMISSION_DENIED, whether the topic exists or not.
    """
    call.permit.require(name)
    if (topic := node_services.cluster.view.topic(name)) is None:
        raise StreamlogError(Reason.UNKNOWN_TOPIC, f"no topic is named {name[:249]!r}")
    return topic


def find_readable_topic(node_services: KafkaNodeServices, call: IncomingCall, name: str) -> Topic:
    """Return a topic for a Fetch request. Raises as `find_topic` does, and refuses internal topics.

    Lag monitors would decode `__consumer_offsets` in Kafka's format, and misread streamlog's. The
    refusal is PERMISSION_DENIED, because that is the only Fetch error that every client reports instead
    of retrying.
    """
    topic = find_topic(node_services, call, name)
    if is_internal(name):
        error_message = (
            f"the internal topic {name} is not in Kafka's format: read it with a native client"
        )
        raise StreamlogError(Reason.PERMISSION_DENIED, error_message, {"resource_type": "TOPIC"})
    return topic


def find_partition_as_leader(
    node_services: KafkaNodeServices, call: IncomingCall, topic_name: str, partition_number: int
) -> LocalPartition:
    """Return a partition by topic name and number, if this node leads it.

    Raises StreamlogError if the caller lacks permission, if the partition is unknown, or if this node
    is not its leader.
    """
    return node_services.data.partitions.find_leader_in_topic(
        find_topic(node_services, call, topic_name), partition_number
    )


def consumer_error_code(
    node_services: KafkaNodeServices, method: str, failure: Exception, *, by_id: bool = False
) -> ErrorCode:
    """Count an error in the metrics, and return the Kafka code that a consumer should get for it.

    Most temporary errors become NOT_LEADER_OR_FOLLOWER, because consumers retry only a few codes.
    """
    error = to_streamlog_error(failure)
    node_services.counters.count_error(method, error.reason.name)
    if by_id and error.reason is Reason.UNKNOWN_TOPIC:
        return ErrorCode.UNKNOWN_TOPIC_ID
    return error_code_for_leader_retry(error, *_CODES_KEPT_FOR_CONSUMERS)
