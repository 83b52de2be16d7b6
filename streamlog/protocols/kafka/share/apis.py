"""Lists Kafka's APIs for share groups, with their handlers."""

from __future__ import annotations

from functools import partial

from streamlog.protocols.kafka.admin.entries import as_a_whole
from streamlog.protocols.kafka.api import AnyApi, Api, Parts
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
    ShareGroups,
    offsets_not_deleted,
)
from streamlog.protocols.kafka.share.heartbeat import ShareHeartbeats
from streamlog.protocols.kafka.share.sessions import acknowledge, fetch


def apis(parts: Parts, groups: ShareGroups) -> list[AnyApi]:
    heartbeats = ShareHeartbeats(parts, groups.directory)
    return [
        Api(ShareGroupHeartbeatRequest, heartbeats.handle, heartbeats.refused),
        Api(ShareGroupDescribeRequest, groups.describe),
        Api(DescribeShareGroupOffsetsRequest, groups.describe_offsets),
        Api(DeleteShareGroupOffsetsRequest, groups.delete_offsets, offsets_not_deleted),
        Api(ShareFetchRequest, partial(fetch, parts), as_a_whole(ShareFetchResponse)),
        Api(
            ShareAcknowledgeRequest,
            partial(acknowledge, parts),
            as_a_whole(ShareAcknowledgeResponse),
        ),
    ]
