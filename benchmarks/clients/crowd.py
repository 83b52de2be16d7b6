"""These independent clients use only generated stubs, and each sends one record at a time."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AsyncExitStack
from functools import partial
from typing import Any

import grpc
import grpc.aio

from benchmarks.clients.one_at_a_time import one_at_a_time
from benchmarks.clients.process import Figures
from streamlog.v1.record_service_pb2 import PublishRecord, PublishRequest, PublishResponse

PUBLISH_STREAM = "/streamlog.v1.RecordService/PublishStream"
OWN_CONNECTION = [("grpc.use_local_subchannel_pool", 1)]


async def crowd(
    bootstrap: str, topic: str, records: int, clients: int, pids: Sequence[int] = ()
) -> Figures:
    """Give each client its own connection and PublishStream, and spread them over the nodes."""
    addresses = bootstrap.split(",")

    async def send(stream: Any, value: bytes) -> None:
        await stream.write(PublishRequest(topic=topic, records=[PublishRecord(value=value)]))
        answer = await stream.read()
        if answer is grpc.aio.EOF or answer.results[0].HasField("error"):
            raise RuntimeError(f"not stored: {answer}")

    async with AsyncExitStack() as stack:
        senders = []
        for number in range(clients):
            channel = grpc.aio.insecure_channel(addresses[number % len(addresses)], OWN_CONNECTION)
            await stack.enter_async_context(channel)
            stream: Any = channel.stream_stream(
                PUBLISH_STREAM,
                request_serializer=PublishRequest.SerializeToString,
                response_deserializer=PublishResponse.FromString,
            )()
            stack.push_async_callback(stream.done_writing)
            senders.append(partial(send, stream))
        return await one_at_a_time(senders, records, pids)
