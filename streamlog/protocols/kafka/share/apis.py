"""Lists Kafka's APIs for share groups, with their handlers."""

from __future__ import annotations

from functools import partial

from streamlog.protocols.kafka.admin.entries import top_level_error_builder
from streamlog.protocols.kafka.api import AnyApi, KafkaApi, KafkaNodeServices
from streamlog.protocols.kafka.messages.delete_share_group_offsets import (
    DeleteShareGroupOffsetsRequest,
)
from streamlog.protocols.kafka.messages.describe_share_group_offsets import (
    DescribeShareGroupOffsetsRequest,
)
from streamlog.protocols.kafka.messages.share_acknowledge import (
    ShareAcknowledgeRequest,
    ShareAcknowledgeResponse,
)
from streamlog.protocols.kafka.messages.share_fetch import ShareFetchRequest, ShareFetchResponse
from streamlog.protocols.kafka.messages.share_group_describe import ShareGroupDescribeRequest
from streamlog.protocols.kafka.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from streamlog.protocols.kafka.share.administration import (
    ShareGroupAdmin,
    delete_offsets_error_response,
)
from streamlog.protocols.kafka.share.heartbeat import ShareHeartbeatHandler
from streamlog.protocols.kafka.share.sessions import acknowledge, fetch_records


def apis(node_services: KafkaNodeServices, share_group_admin: ShareGroupAdmin) -> list[AnyApi]:
    heartbeat_handler = ShareHeartbeatHandler(node_services, share_group_admin.directory)
    return [
        KafkaApi(
            ShareGroupHeartbeatRequest, heartbeat_handler.handle, heartbeat_handler.error_response
        ),
        KafkaApi(ShareGroupDescribeRequest, share_group_admin.describe),
        KafkaApi(DescribeShareGroupOffsetsRequest, share_group_admin.describe_offsets),
        KafkaApi(
            DeleteShareGroupOffsetsRequest,
            share_group_admin.delete_offsets,
            delete_offsets_error_response,
        ),
        KafkaApi(
            ShareFetchRequest,
            partial(fetch_records, node_services),
            top_level_error_builder(ShareFetchResponse),
        ),
        KafkaApi(
            ShareAcknowledgeRequest,
            partial(acknowledge, node_services),
            top_level_error_builder(ShareAcknowledgeResponse),
        ),
    ]
