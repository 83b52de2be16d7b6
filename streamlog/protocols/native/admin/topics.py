"""Serves AdminService's topic methods. Changes go to the cluster, and reads use local metadata."""

from __future__ import annotations

from collections.abc import Callable

from replication.ports import IncomingCall
from streamlog.cluster.cluster import Cluster
from streamlog.model.internal_topics import check_not_internal
from streamlog.model.settings.topic import RESTORE_ID, TOPIC_SETTINGS
from streamlog.protocols.native.admin.operations import assignments_from_proto
from streamlog.protocols.native.metadata import MetadataService
from streamlog.serving.page_tokens import decode_token, effective_page_size, encode_token
from streamlog.v1 import admin_service_pb2 as pb

PAGE_SIZE_MAX = 1_000


class TopicService:
    """Serves AdminService's methods for topics. Each method returns after its change is committed."""

    def __init__(
        self, cluster: Cluster, metadata: MetadataService, check_unowned: Callable[[str], None]
    ) -> None:
        """Create the service.

        `check_unowned` raises an error for a topic that stores a messaging queue, which users must not
        create, change or delete directly.
        """
        self._cluster = cluster
        self._check_not_managed_by_messaging = check_unowned
        self._metadata = metadata

    async def create_topic(
        self, call: IncomingCall, request: pb.CreateTopicRequest
    ) -> pb.CreateTopicResponse:
        check_not_internal(request.name)
        if RESTORE_ID not in request.config and not self._cluster.view.topic(request.name):
            self._check_not_managed_by_messaging(
                request.name
            )  # Its queue may not have needed it yet.
        topic = await self._cluster.create_topic(
            request.name,
            partition_count=request.partition_count,
            replication_factor=request.replication_factor,
            overrides=dict(request.config),
            assigned=assignments_from_proto(request.assignments),
            validate_only=request.validate_only,
            user=call.principal.user,
        )
        return pb.CreateTopicResponse(topic=self._metadata.topic_metadata(topic))

    def _check_changeable(self, name: str) -> None:
        check_not_internal(name)
        topic = self._cluster.view.topic(name)
        if topic is not None and not topic.config.restore_in_progress:
            self._check_not_managed_by_messaging(name)

    async def alter_topic(self, request: pb.AlterTopicRequest) -> pb.AlterTopicResponse:
        """Change a topic's settings."""
        self._check_changeable(request.name)
        topic = await self._cluster.alter_topic(
            request.name,
            overrides=dict(request.set),
            unset=list(request.unset),
            only_raise=request.only_raise,
            validate_only=request.validate_only,
        )
        return pb.AlterTopicResponse(config=topic.config.overrides())

    async def add_partitions(
        self, call: IncomingCall, request: pb.AddPartitionsRequest
    ) -> pb.AddPartitionsResponse:
        self._check_changeable(request.name)
        topic = await self._cluster.add_partitions(
            request.name,
            partition_count=request.partition_count,
            assigned=assignments_from_proto(request.assignments),
            validate_only=request.validate_only,
            user=call.principal.user,
        )
        return pb.AddPartitionsResponse(topic=self._metadata.topic_metadata(topic))

    async def delete_topic(self, request: pb.DeleteTopicRequest) -> pb.DeleteTopicResponse:
        """Delete a topic from the cluster metadata. The nodes remove its files later."""
        self._check_changeable(request.name)
        await self._cluster.delete_topic(request.name, topic_id=request.topic_id)
        return pb.DeleteTopicResponse()

    async def list_topics(
        self, call: IncomingCall, request: pb.ListTopicsRequest
    ) -> pb.ListTopicsResponse:
        """Return one page of the topics that the caller may see, sorted by name."""
        page_size = effective_page_size(request.page_size, PAGE_SIZE_MAX)
        last_listed_name = decode_token(request.page_token, "ListTopics")
        visible_topics = (
            topic for topic in self._cluster.view.topics() if call.permit.allows(topic.name)
        )
        sorted_topics = sorted(visible_topics, key=lambda topic: topic.name)
        remaining_topics = [
            topic
            for topic in sorted_topics
            if last_listed_name is None or topic.name > last_listed_name
        ]
        page = remaining_topics[:page_size]
        return pb.ListTopicsResponse(
            topics=[
                pb.TopicSummary(
                    name=topic.name,
                    topic_id=topic.topic_id,
                    partition_count=len(topic.partitions),
                    replication_factor=len(topic.partitions[0].replicas),
                    key_schema_validation=topic.config.key_schema_validation,
                    value_schema_validation=topic.config.value_schema_validation,
                    restore_in_progress=topic.config.restore_in_progress,
                )
                for topic in page
            ],
            next_page_token=encode_token(page[-1].name)
            if len(remaining_topics) > page_size
            else "",
        )

    async def describe_topic(self, request: pb.DescribeTopicRequest) -> pb.DescribeTopicResponse:
        """Return a topic with all its settings."""
        topic = self._metadata.find_topic(request.name)
        overrides = topic.config.overrides()
        return pb.DescribeTopicResponse(
            topic=self._metadata.topic_metadata(topic),
            config=[
                pb.ConfigEntry(
                    key=key,
                    value=topic.config.value_text(key),
                    overridden=key in overrides,
                    documentation=TOPIC_SETTINGS[key].documentation,
                )
                for key in sorted(TOPIC_SETTINGS)
            ],
        )
