"""Assembles LogService, which produces, fetches, looks up offsets and locates leaders."""

from __future__ import annotations

from replication.ports import IncomingCall, Service
from streamlog.cluster.cluster import Cluster
from streamlog.model.settings.live import LiveSettings
from streamlog.partitions.offsets import list_offsets
from streamlog.partitions.partitions import LocalPartitions
from streamlog.protocols.native.log.erasure import ErasureService
from streamlog.protocols.native.log.fetch import FetchService
from streamlog.protocols.native.log.produce import ProduceService
from streamlog.protocols.native.log.trim import trim_partitions
from streamlog.protocols.native.metadata import MetadataService
from streamlog.serving.handlers import HandlerFactory
from streamlog.v1 import log_service_pb2 as pb


def log_service(
    handlers: HandlerFactory,
    settings: LiveSettings,
    cluster: Cluster,
    partitions: LocalPartitions,
    metadata: MetadataService,
    produce: ProduceService,
    fetch: FetchService,
    erasure: ErasureService,
) -> Service:
    """Bind each method of LogService to the code that answers it."""

    async def handshake(request: pb.HandshakeRequest) -> pb.HandshakeResponse:
        return metadata.handshake(request)

    async def get_metadata(
        call: IncomingCall, request: pb.GetMetadataRequest
    ) -> pb.GetMetadataResponse:
        return metadata.for_call(call).get_metadata(request)

    async def init_producer(_: pb.InitProducerRequest) -> pb.InitProducerResponse:
        return pb.InitProducerResponse(producer_id=await cluster.allocate_producer_id())

    async def offsets(call: IncomingCall, request: pb.ListOffsetsRequest) -> pb.ListOffsetsResponse:
        return await list_offsets(partitions.for_call(call), request)

    async def trim(
        call: IncomingCall, request: pb.TrimPartitionsRequest
    ) -> pb.TrimPartitionsResponse:
        timeout_ms = settings.current.request_timeout_ms
        return await trim_partitions(partitions.for_call(call), cluster.view, request, timeout_ms)

    return Service(
        "streamlog.v1.LogService",
        unary={
            "Handshake": handlers.unary(pb.HandshakeRequest, handshake),
            "GetMetadata": handlers.unary_with_call(pb.GetMetadataRequest, get_metadata),
            "InitProducer": handlers.unary(pb.InitProducerRequest, init_producer),
            "ListOffsets": handlers.unary_with_call(pb.ListOffsetsRequest, offsets),
            "TrimPartitions": handlers.unary_with_call(pb.TrimPartitionsRequest, trim),
            "EraseKeys": handlers.unary_with_call(pb.EraseKeysRequest, erasure.erase_keys),
            "DescribeErasure": handlers.unary(pb.DescribeErasureRequest, erasure.describe_erasure),
        },
        streams={"Produce": handlers.stream(produce.serve), "Fetch": handlers.stream(fetch.serve)},
    )
