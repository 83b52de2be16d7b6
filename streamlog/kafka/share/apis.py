"""The APIs of share groups."""

from __future__ import annotations

from functools import partial

from streamlog.kafka.admin.entries import as_a_whole
from streamlog.kafka.api import AnyApi, Api, Parts
from streamlog.kafka.messages.share_acknowledge import (
    ShareAcknowledgeRequest,
    ShareAcknowledgeResponse,
)
from streamlog.kafka.messages.share_fetch import ShareFetchRequest, ShareFetchResponse
from streamlog.kafka.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from streamlog.kafka.share.heartbeat import ShareHeartbeats
from streamlog.kafka.share.sessions import acknowledge, fetch


def apis(parts: Parts) -> list[AnyApi]:
    """Of one node."""
    heartbeats = ShareHeartbeats(parts)
    return [
        Api(ShareGroupHeartbeatRequest, heartbeats.handle, heartbeats.refused),
        Api(ShareFetchRequest, partial(fetch, parts), as_a_whole(ShareFetchResponse)),
        Api(
            ShareAcknowledgeRequest,
            partial(acknowledge, parts),
            as_a_whole(ShareAcknowledgeResponse),
        ),
    ]
