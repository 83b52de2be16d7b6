"""Serves DescribeTopicPartitions (KIP-966), a paged form of Metadata that creates no topics."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import Final

from streamlog.cluster.metadata.checks import check_topic_name
from streamlog.cluster.metadata.state import Topic
from streamlog.model.access.entries import ResourceType
from streamlog.model.errors import StreamlogError
from streamlog.model.internal_topics import is_internal
from streamlog.protocols.kafka.admin.entries import invalid_request_error
from streamlog.protocols.kafka.admin.leaders import ELECTION_WAIT_MS, await_elections
from streamlog.protocols.kafka.admin.metadata import PartitionDescriber, topics_visible_to_user
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.authorized_operations import authorized_operations
from streamlog.protocols.kafka.errors import kafka_error_code
from streamlog.protocols.kafka.messages.describe_topic_partitions import (
    Cursor,
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
)
from streamlog.protocols.kafka.records.leaders import find_topic
from streamlog.protocols.kafka.topic_ids import kafka_topic_uuid

PARTITIONS_MAX: Final = 2_000
"""The most partitions in one DescribeTopicPartitions response, as in Kafka."""

_Request = KafkaRequest[DescribeTopicPartitionsRequest]
_DescribedTopic = DescribeTopicPartitionsResponseTopic


async def describe_topic_partitions(
    node_services: KafkaNodeServices, request: _Request
) -> DescribeTopicPartitionsResponse:
    """Return one page of topics and partitions, sorted by name. An empty topic list means all topics."""
    body = request.body
    call = request.call
    view = node_services.cluster.view
    names = {
        listed_topic.name
        for listed_topic in body.topics or topics_visible_to_user(view, call.permit)
    }
    cursor = body.cursor or Cursor()
    if cursor.partition_index < 0 or (
        body.cursor and body.topics and cursor.topic_name not in names
    ):
        raise invalid_request_error(
            "the cursor must name a topic of the request, and a partition from 0 on"
        )
    remaining_count = max(1, min(body.response_partition_limit, PARTITIONS_MAX))
    response = DescribeTopicPartitionsResponse(topics=(described_topics := list[_DescribedTopic]()))
    topic_pages: list[Topic] = []
    for name in sorted(topic_name for topic_name in names if topic_name >= cursor.topic_name):
        await asyncio.sleep(0)
        try:
            call.permit.require(name)
            check_topic_name(name)
            topic = find_topic(node_services, call, name)
        except StreamlogError as error:
            described_topics.append(_DescribedTopic(kafka_error_code(error), name))
            continue
        first_partition = cursor.partition_index if name == cursor.topic_name else 0
        page_partitions = topic.partitions[first_partition : first_partition + remaining_count]
        if remaining_count:
            topic_pages.append(replace(topic, partitions=page_partitions))
        remaining_count -= len(page_partitions)
        if first_partition + len(page_partitions) < len(topic.partitions):
            response.next_cursor = Cursor(name, first_partition + len(page_partitions))
            break
    await await_elections(node_services, topic_pages, ELECTION_WAIT_MS)
    describer = PartitionDescriber(node_services, request.call.listener)
    described_topics += [
        await _describe_topic_page(node_services, request, describer, topic_page)
        for topic_page in topic_pages
    ]
    return response


async def _describe_topic_page(
    node_services: KafkaNodeServices,
    request: _Request,
    describer: PartitionDescriber,
    topic_page: Topic,
) -> _DescribedTopic:
    view = node_services.cluster.view
    partitions = []
    error_code, partitions_with_leader_ids = await describer.find_leaders(topic_page)
    for partition, leader_id in partitions_with_leader_ids:
        description = describer.describe_partition(partition, leader_id)
        partitions.append(
            DescribeTopicPartitionsResponsePartition(
                partition_index=partition.number,
                leader_id=leader_id,
                replica_nodes=description.replica_nodes,
                isr_nodes=description.isr_nodes,
                eligible_leader_replicas=(),
                last_known_elr=(),
                offline_replicas=description.offline_replicas,
            )
        )
    operation_bits = authorized_operations(view, request.call, ResourceType.TOPIC, topic_page.name)
    uuid = kafka_topic_uuid(view, topic_page.topic_id)
    return _DescribedTopic(
        error_code, topic_page.name, uuid, is_internal(topic_page.name), partitions, operation_bits
    )


def error_response(request: _Request, error: StreamlogError) -> DescribeTopicPartitionsResponse:
    """Return a response in which every named topic has the error."""
    topics = [_DescribedTopic(kafka_error_code(error), topic.name) for topic in request.body.topics]
    return DescribeTopicPartitionsResponse(topics=topics)
