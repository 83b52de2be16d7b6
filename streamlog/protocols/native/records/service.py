"""Composes RecordService from the node's internal client and the handlers that use it."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import Final

from replication.background import report_defect
from replication.ports import Ports, Service
from streamlog.client.connections.cluster_metadata import CallPolicy
from streamlog.client.consume.consumer import Consumer
from streamlog.client.produce.producer import Producer
from streamlog.client.tasks import Tasks
from streamlog.client.transport import Environment
from streamlog.cluster.view import ClusterView
from streamlog.model.settings.live import LiveSettings
from streamlog.model.settings.node import NodeConfig
from streamlog.partitions.schema_rules import SchemaRules
from streamlog.protocols.native.records.connector import NodeConnector
from streamlog.protocols.native.records.publish import PublishService
from streamlog.protocols.native.records.subscribe import (
    PREFETCH_BYTES,
    RESPONSE_BYTES,
    SubscribeService,
)
from streamlog.serving.budget import ByteBudget
from streamlog.serving.handlers import HandlerFactory
from streamlog.v1.record_service_pb2 import PublishRequest

SERVICE_NAME: Final = "streamlog.v1.RecordService"
BATCHES_IN_FLIGHT: Final = 1
"""The most batches in flight per partition. While one is being committed, the next collects records."""

_LOG = logging.getLogger(__name__)


class RecordService:
    """The gRPC service for publishing and subscribing to individual records, without batches.

    It runs a producer and consumers of the regular client library inside the node.
    """

    def __init__(
        self,
        settings: LiveSettings,
        ports: Ports,
        local: Sequence[Service],
        view: ClusterView,
        schemas: SchemaRules,
    ) -> None:
        """Create the service. `local` has the node's own services that the internal client may call."""
        config = settings.current
        address = config.advertised
        connector = NodeConnector(
            ports.network, local, lambda target_address: target_address == address
        )
        policy = CallPolicy(bootstrap_first=True)
        environment = Environment(connector, ports.clock, ports.random)
        self._producer = Producer(
            address,
            linger_ms=0,
            max_in_flight=BATCHES_IN_FLIGHT,
            delivery_timeout_ms=config.request_timeout_ms,
            buffer_bytes=config.publish_buffer_bytes,
            client_id=f"RecordService of node {config.node_id}",
            policy=policy,
            environment=environment,
        )
        self._publish_service = PublishService(
            self._producer,
            view,
            schemas,
            config.publish_buffer_bytes,
            config.connection_inflight_bytes,
        )
        settings.on_change(self._apply_settings)
        self._subscribe_service = SubscribeService(
            lambda: Consumer(
                address,
                prefetch_bytes=PREFETCH_BYTES,
                response_bytes=RESPONSE_BYTES,
                policy=policy,
                environment=environment,
            ),
            view,
            ports.worker,
            ByteBudget(config.subscribe_buffer_bytes),
            config.subscribe_message_bytes,
        )
        self.large_message_budget = self._subscribe_service.large_message_budget
        """The node's memory budget for large messages to subscribers, exposed for inspection."""
        self._view = view
        self._tasks = Tasks(self._on_task_failed)

    def _apply_settings(self, new_config: NodeConfig) -> None:
        self._publish_service.stream_budget_bytes = new_config.connection_inflight_bytes
        self._subscribe_service.message_bytes = new_config.subscribe_message_bytes
        self.large_message_budget.set_limit(new_config.subscribe_buffer_bytes)

    def start(self) -> None:
        """Start keeping the internal producer's topic metadata up to date.

        The producer itself starts with the first record, so it costs nothing until somebody publishes.
        """
        self._tasks.start(self._refresh_metadata_on_changes())

    async def stop(self) -> None:
        """Stop the service and its producer.

        Records without a result yet fail with an error that says that they may have been stored.
        """
        await self._tasks.close()
        await self._producer.close(timeout_ms=0)

    def service(self, handlers: HandlerFactory) -> Service:
        """Return the gRPC `Service` that maps each RecordService method to its handler."""
        return Service(
            SERVICE_NAME,
            unary={
                "Publish": handlers.unary_with_call(PublishRequest, self._publish_service.publish)
            },
            streams={
                "PublishStream": handlers.stream(self._publish_service.serve),
                "Subscribe": handlers.stream(self._subscribe_service.serve),
            },
        )

    async def _refresh_metadata_on_changes(self) -> None:
        """Refresh the internal producer's metadata whenever the nodes or a topic change. Runs forever."""
        view = self._view
        while True:
            seen_change_count = view.topic_changes.change_count
            nodes = view.nodes()
            await view.wait_for_change()
            changed_names_by_id = view.topic_changes.changed_since(seen_change_count)
            if changed_names_by_id is None or nodes != view.nodes():
                self._producer.refresh_soon()
            else:
                for name in filter(None, changed_names_by_id.values()):
                    self._producer.refresh_soon(name)

    def _on_task_failed(self, error: BaseException) -> None:
        _LOG.error("gateway_failed", exc_info=error)
        report_defect(error, "RecordService")
