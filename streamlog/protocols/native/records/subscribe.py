"""Serves Subscribe, which pushes a topic's records as plain protobuf messages when they commit.

Invariant: for a subscriber that does not read, the node holds at most PREFETCH_BYTES per leader,
one batch and one response. HTTP/2 flow control holds back the rest.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from replication.ports import ComputeWorker, ServerStream
from streamlog.client.consume.consumer import Consumer, StoredBatch
from streamlog.client.errors import ClientError
from streamlog.client.records import TopicPartition
from streamlog.cluster.view import ClusterView
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.record_set import new_decompressor
from streamlog.model.shares import SharedLimit
from streamlog.protocols.native.records.errors import to_streamlog_error
from streamlog.protocols.native.records.responses import SubscribeResponseSender
from streamlog.serving.budget import ByteBudget
from streamlog.serving.duplex import run_duplex
from streamlog.serving.error_mapping import parse
from streamlog.v1.log_service_pb2 import OffsetSpec
from streamlog.v1.record_service_pb2 import SubscribeRequest

SUBSCRIPTIONS_MAX: Final = 2_000
"""The most subscriptions that a node serves. They are divided among its users."""
PREFETCH_BYTES: Final = 256 * 1024
RESPONSE_BYTES: Final = 64 * 1024
MESSAGE_BYTES_MIN: Final = 1024
"""The smallest limit on message size that a subscriber may request."""

MakeConsumer = Callable[[], Consumer]


class SubscribeService:
    """Serves the Subscribe stream, which pushes a topic's records to a plain gRPC client."""

    def __init__(
        self,
        make_consumer: MakeConsumer,
        view: ClusterView,
        worker: ComputeWorker,
        large_budget: ByteBudget,
        message_bytes: int,
    ) -> None:
        """Create the service.

        `make_consumer` creates one subscription's consumer. It must set the consumer's buffer sizes to
        PREFETCH_BYTES and RESPONSE_BYTES.
        """
        self._make_consumer = make_consumer
        self._view = view
        self._worker = worker
        self._decompressor = new_decompressor()
        self.large_message_budget = large_budget
        """The node's memory budget for records so large that each is sent in a gRPC message of its own."""
        self.message_bytes = message_bytes
        """The default limit on the size of one gRPC message, for subscribers that request no limit."""
        self._subscription_limit = SharedLimit(SUBSCRIPTIONS_MAX)

    @property
    def subscription_count(self) -> int:
        """The number of subscriptions that are being served."""
        return self._subscription_limit.used

    async def serve(self, stream: ServerStream) -> None:
        """Serve one Subscribe call, sending records until the client leaves or its range is read."""
        subscription_limit = self._subscription_limit
        user = stream.call.principal.user
        if not subscription_limit.may_take(user):
            raise StreamlogError(
                Reason.OVERLOADED,
                f"{self.subscription_count} subscriptions are served by this node, at most {SUBSCRIPTIONS_MAX}"
                f" are{subscription_limit.describe_user_share(user)}: ask another node",
                retry_after_ms=1_000,
            )
        subscription_limit.take(user)
        try:
            data = await stream.receive()
            request = parse(SubscribeRequest, data or b"")
            if not request.topic:
                raise StreamlogError(Reason.INVALID_REQUEST, "topic is empty; name one")
            response_sender = self._create_response_sender(request, stream)
            async with self._make_consumer() as consumer:
                subscription = _Subscription(request, consumer, self._view)
                await subscription.assign_and_seek()
                await run_duplex(
                    subscription.push_records(response_sender),
                    subscription.follow_new_partitions(),
                    drain=False,
                )
        except ClientError as error:
            raise to_streamlog_error(error) from error
        except ValueError as error:
            raise StreamlogError(Reason.INVALID_REQUEST, str(error)) from error
        finally:
            subscription_limit.release(user)

    def _create_response_sender(
        self, request: SubscribeRequest, stream: ServerStream
    ) -> SubscribeResponseSender:
        message_bytes_max = request.max_message_bytes or self.message_bytes
        if message_bytes_max < MESSAGE_BYTES_MIN:
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"max_message_bytes is {message_bytes_max}; it must be {MESSAGE_BYTES_MIN} or more",
            )
        return SubscribeResponseSender(
            stream, self._decompressor, self._worker, self.large_message_budget, message_bytes_max
        )


class _Subscription:
    """Reads the records for one Subscribe call, using a `Consumer` that runs inside the node."""

    def __init__(
        self,
        request: SubscribeRequest,
        consumer: Consumer,
        view: ClusterView,
    ) -> None:
        self._request = request
        self._consumer = consumer
        self._view = view
        self._remaining_end_offsets: dict[TopicPartition, int] = {}
        """With `until_end`, the end offset of each partition that is not finished yet."""

    async def assign_and_seek(self) -> None:
        """Assign the partitions, seek to their start offsets, and look up any end offsets."""
        request = self._request
        consumer = self._consumer
        partition_numbers = list(request.partitions) or await consumer.partitions_for(request.topic)
        partitions = [TopicPartition(request.topic, number) for number in partition_numbers]
        start_offsets = await self._start_offsets(partitions)
        if request.until_end:
            end_offsets = await consumer.end_offsets(partitions)
            self._remaining_end_offsets = {
                partition: end
                for partition, end in end_offsets.items()
                if start_offsets[partition] < end
            }
        consumer.assign(partitions, start=0)
        for partition, offset in start_offsets.items():
            await consumer.seek(partition, offset)

    async def _start_offsets(
        self, partitions: list[TopicPartition]
    ) -> Mapping[TopicPartition, int]:
        request = self._request
        consumer = self._consumer
        match request.start:
            case OffsetSpec.OFFSET_SPEC_EARLIEST:
                start_offsets = await consumer.beginning_offsets(partitions)
            case OffsetSpec.OFFSET_SPEC_UNSPECIFIED | OffsetSpec.OFFSET_SPEC_LATEST:
                start_offsets = await consumer.end_offsets(partitions)
            case OffsetSpec.OFFSET_SPEC_TIMESTAMP:
                offsets_for_time = await consumer.offsets_for_times(
                    dict.fromkeys(partitions, request.timestamp_ms)
                )
                start_offsets = {
                    partition: result.offset for partition, result in offsets_for_time.items()
                }
            case unknown_spec:
                raise StreamlogError(
                    Reason.INVALID_REQUEST,
                    f"start is {unknown_spec}; allowed are 0 to {OffsetSpec.OFFSET_SPEC_TIMESTAMP}",
                )
        for start in request.offsets:
            partition = TopicPartition(request.topic, start.partition)
            if partition not in start_offsets:
                raise StreamlogError(
                    Reason.INVALID_REQUEST,
                    f"offsets names partition {start.partition}, which is not subscribed to",
                )
            start_offsets[partition] = start.offset
        return start_offsets

    async def push_records(self, response_sender: SubscribeResponseSender) -> None:
        """Send records as they arrive, and stop at the end offsets if `until_end` is set."""
        if self._request.until_end and not self._remaining_end_offsets:
            return
        try:
            async for stored_batch in self._consumer.stored_batches():
                await response_sender.send(stored_batch)
                if self._request.until_end and self._has_reached_all_end_offsets(stored_batch):
                    return
        except ClientError as error:
            raise to_streamlog_error(error) from error

    def _has_reached_all_end_offsets(self, stored_batch: StoredBatch) -> bool:
        partition = TopicPartition(stored_batch.topic, stored_batch.partition)
        end_offset = self._remaining_end_offsets.get(partition)
        if end_offset is not None and stored_batch.end_offset >= end_offset:
            del self._remaining_end_offsets[partition]
        return not self._remaining_end_offsets

    async def follow_new_partitions(self) -> None:
        """Subscribe to partitions that are added to the topic, from their first offset."""
        topic_name = self._request.topic
        partition_count = len(self._consumer.assignment)
        should_follow_topic = not self._request.partitions and not self._request.until_end
        while True:
            # Check before waiting, because partitions may have been added during the start.
            topic = self._view.topic(topic_name)
            if (
                should_follow_topic
                and topic is not None
                and len(topic.partitions) > partition_count
            ):
                partition_count = len(topic.partitions)
                partitions = [(topic_name, number) for number in range(partition_count)]
                self._consumer.assign(partitions, start="earliest")
            await self._view.wait_for_change()
