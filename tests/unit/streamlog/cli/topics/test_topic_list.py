"""`streamlog topic list` marks the internal topics."""

import asyncio
import json
from types import SimpleNamespace
from unittest.mock import AsyncMock

from streamlog.cli.output import OutputFormat
from streamlog.cli.topics.describe import list_topics


def test_internal_topics_are_marked(capsys):
    admin = AsyncMock()
    admin.list_topics.return_value = [
        SimpleNamespace(name=name, partition_count=1, replication_factor=3, topic_id=7)
        for name in ("__queues", "_orders")
    ]
    asyncio.run(list_topics(admin))
    assert [line.split() for line in capsys.readouterr().out.splitlines()] == [
        ["topic", "partitions", "replicas", "id", "internal"],
        ["__queues", "1", "3", "7", "yes"],
        ["_orders", "1", "3", "7", "no"],
    ]
    asyncio.run(list_topics(admin, output=OutputFormat.JSON))
    assert json.loads(capsys.readouterr().out) == [
        {"topic": "__queues", "partitions": 1, "replicas": 3, "id": 7, "internal": True},
        {"topic": "_orders", "partitions": 1, "replicas": 3, "id": 7, "internal": False},
    ]
