"""Waits for a change of a topic to reach all nodes, for gateways whose clients read it back at once.

A node describes topics from its own copy of the metadata, which may be a moment behind.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from streamlog.client.connections.connection import NodeConnection
from streamlog.client.errors import ClientError, TopicUnknown
from streamlog.client.operate.admin import Admin
from streamlog.v1.admin_service_pb2 import DescribeTopicRequest, DescribeTopicResponse

PROPAGATION_TIMEOUT_MS: Final = 2_000
POLL_INTERVAL_S: Final = 0.01


async def wait_for_topic_on_all_nodes(
    admin: Admin, name: str, config: dict[str, str] | None
) -> None:
    """Wait until all nodes report these settings for a topic, or if `config` is None, its deletion.

    The change is already committed, so nodes that fail or take longer than `PROPAGATION_TIMEOUT_MS` are
    ignored.
    """

    async def is_current(connection: NodeConnection) -> bool:
        try:
            response = await connection.unary(
                DescribeTopicRequest(name=name), DescribeTopicResponse, PROPAGATION_TIMEOUT_MS
            )
        except ClientError as error:
            return config is None or not isinstance(error, TopicUnknown)
        return config is not None and config.items() <= {
            (setting.key, setting.value) for setting in response.config
        }

    connections = admin._metadata.connections_to_try()  # noqa: SLF001 - this is a part of the client
    with suppress(TimeoutError):
        async with asyncio.timeout(PROPAGATION_TIMEOUT_MS / 1_000):
            while not all(await asyncio.gather(*map(is_current, connections))):
                await asyncio.sleep(POLL_INTERVAL_S)
