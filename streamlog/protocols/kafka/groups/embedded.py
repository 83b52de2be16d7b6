"""Decodes the subscriptions and assignments inside Kafka's JoinGroup and SyncGroup requests.

Members with the protocol type "consumer" embed them there as opaque bytes. The node reads them to
show assignments, and to keep the offsets of subscribed topics. Members receive each other's bytes
unchanged, even if the node cannot decode them. Every version of a payload begins with the fields of
version 0.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from consumer_groups.coordinator.state import Group, Member
from consumer_groups.limits import NAME_CHARACTERS_MAX, TOPICS_PER_GROUP_MAX
from consumer_groups.types import (
    ClassicAssignment,
    MemberId,
    PartitionNumber,
    Subscription,
    TopicCatalog,
    TopicPartition,
)
from replication.ports import Permit
from streamlog.protocols.kafka.codec import KafkaMessageReader, Malformed, decode, encode
from streamlog.protocols.kafka.messages.consumer_protocol_assignment import (
    ConsumerProtocolAssignment,
)
from streamlog.protocols.kafka.messages.consumer_protocol_assignment import (
    TopicPartition as AssignedTopic,
)
from streamlog.protocols.kafka.messages.consumer_protocol_subscription import (
    ConsumerProtocolSubscription,
)
from streamlog.protocols.kafka.messages.join_group import JoinGroupRequest
from streamlog.protocols.kafka.messages.sync_group import SyncGroupRequestAssignment

CONSUMER_PROTOCOL_TYPE: Final = "consumer"
_VERSION_PREFIX: Final = bytes(2)


def decode_subscription(body: JoinGroupRequest, permit: Permit) -> Subscription:
    """Decode the subscribed topics from a JoinGroup request, keeping only those that the user may read.

    Otherwise the user could describe the group to learn whether a forbidden topic exists.
    """
    if body.protocol_type != CONSUMER_PROTOCOL_TYPE or not body.protocols:
        return Subscription()
    try:
        topics = decode(
            ConsumerProtocolSubscription, 0, body.protocols[0].metadata, len(_VERSION_PREFIX)
        ).topics
    except Malformed:
        return Subscription()
    if len(topics) > TOPICS_PER_GROUP_MAX:
        return Subscription()
    names = (name for name in topics if len(name) <= NAME_CHARACTERS_MAX and name.isprintable())
    return Subscription.of(*filter(permit.allows, names))


def decode_assignments(
    assignments: Iterable[SyncGroupRequestAssignment], catalog: TopicCatalog
) -> Iterator[ClassicAssignment]:
    """Decode each member's assigned partitions from the opaque bytes in a SyncGroup request.

    All assignments share one reader, so ELEMENTS_MAX limits their total size.
    """
    reader = KafkaMessageReader(b"")
    for member_assignment in assignments:
        reader.data = member_assignment.assignment
        reader.position = len(_VERSION_PREFIX)
        try:
            topics = reader.read_message(ConsumerProtocolAssignment, 0).assigned_partitions
        except Malformed:
            topics = ()
        partitions = {
            TopicPartition(topic_view.topic_id, PartitionNumber(partition_number))
            for topic in topics
            if (topic_view := catalog.by_name.get(topic.topic))
            for partition_number in topic.partitions
            if 0 <= partition_number < topic_view.partition_count
        }
        yield ClassicAssignment(
            MemberId(member_assignment.member_id),
            member_assignment.assignment,
            (*sorted(partitions),),
        )


def encode_classic_payloads(group: Group, member: Member) -> tuple[bytes, bytes]:
    """Encode a non-classic member's subscription and assignment in the classic protocol's format.

    Older tools need this format, because they know only DescribeGroups.
    """
    partitions_by_topic: dict[str, list[int]] = {}
    for topic_id, partition_number in sorted(member.owned):
        if topic_view := group.topics.get(topic_id):
            partitions_by_topic.setdefault(topic_view.name, []).append(partition_number)
    assignment = ConsumerProtocolAssignment(
        [AssignedTopic(*topic_entry) for topic_entry in partitions_by_topic.items()]
    )
    subscription = ConsumerProtocolSubscription(member.info.subscription.topics)
    return encode(subscription, 0, _VERSION_PREFIX), encode(assignment, 0, _VERSION_PREFIX)
