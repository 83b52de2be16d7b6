"""The methods of `Admin` that erase keys from a topic, and check how far an erasure has come."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from typing import Final

from streamlog.client.arguments import check_text, checked_list, is_utf8_encodable, topic_name
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.connections.connection import NodeConnection
from streamlog.client.connections.leader_calls import LeaderRouter
from streamlog.client.errors import ClientError, ConnectionLost, TlsFailed, error_from_proto
from streamlog.client.operate.erasure_receipt import ErasureReceipt
from streamlog.client.operate.erasure_report import (
    ErasureReport,
    ErasureResponses,
    build_erasure_report,
)
from streamlog.model.erasure import why_keys_are_invalid, why_reference_is_invalid
from streamlog.v1 import log_service_pb2 as pb
from streamlog.v1.access_service_pb2 import WhoAmIRequest, WhoAmIResponse

ANSWER_TIMEOUT_MS: Final = 5_000.0
"""How long to wait for a node's erasure status, before the report lists the node as "away"."""


class ErasureMethods:
    """The methods of `Admin` that permanently erase the records of keys, and check the progress."""

    _metadata: ClusterMetadata
    _leaders: LeaderRouter

    async def erase_keys(
        self, topic: str, keys: Iterable[bytes | str], *, reference: str = ""
    ) -> str:
        """Permanently erase all present records of some keys, in every partition of a topic.

        The call returns when the erasure is committed. Each replica then rewrites its files in the
        background, even one that is away now. Until `check_erasure` reports completion, readers may
        still get the records. Later records of the keys are kept, and a key without records is no
        error. If the call fails, some partitions may have the order, and it is safe to call again.

        Args:
            topic: The name of the topic.
            keys: 1 to 1,000 keys. Text is encoded as UTF-8.
            reference: Up to 200 characters that every report repeats, such as the number of a
                ticket. Only the receipt stores them.

        Returns:
            A receipt for `check_erasure`. It is a line of text that contains nothing of the keys.

        Raises:
            TopicUnknown: The topic does not exist.
            ValueError: There are no keys or too many, or the reference is too long or has a key.

        Example:
            ```python
            receipt = await admin.erase_keys("orders", ["customer-4711"])
            while not (await admin.check_erasure("orders", receipt)).complete:
                await asyncio.sleep(1)
            ```
        """
        if isinstance(keys, str | bytes):  # The general message would quote the key.
            raise TypeError("keys is a single key; give a list of keys")
        encoded_keys = list(dict.fromkeys(map(_key_bytes, checked_list("keys", keys))))
        check_text(reference=reference)
        if problem := why_keys_are_invalid(encoded_keys) or why_reference_is_invalid(
            reference, encoded_keys
        ):
            raise ValueError(problem)
        metadata_response = await self._fetch_topic_metadata(topic_name(topic))
        topic_id = metadata_response.topics[0].topic_id
        partition_count = len(metadata_response.topics[0].partitions)
        identity = await self._metadata.call_any_node(
            WhoAmIRequest(), WhoAmIResponse, idempotent=True
        )

        async def order(
            leader: NodeConnection, numbers: Sequence[int], timeout_ms: float
        ) -> Sequence[pb.ErasureOrdered]:
            nonlocal partition_count
            request = pb.EraseKeysRequest(
                topic=topic, topic_id=topic_id, partitions=numbers, keys=encoded_keys
            )
            response = await leader.unary(request, pb.EraseKeysResponse, timeout_ms)
            partition_count = max(partition_count, response.partition_count)
            return response.results

        erasure_orders: list[pb.ErasureOrdered] = []
        while (
            len(erasure_orders) < partition_count
        ):  # A leader may know of partitions that were just added.
            await self._metadata.topic(topic, partitions=partition_count)
            pending_partitions = {
                (topic_id, partition_number): partition_number
                for partition_number in range(len(erasure_orders), partition_count)
            }
            results = await self._leaders.each(pending_partitions, order)
            erasure_orders += [results[partition] for partition in pending_partitions]
        now_ms = self._metadata.environment.clock.wall_ms()
        receipt = ErasureReceipt.of(
            metadata_response.cluster_id, topic_id, now_ms, len(encoded_keys), erasure_orders
        )
        return receipt._replace(ordered_by=identity.principal, reference=reference).encode()

    async def check_erasure(self, topic: str, receipt: str) -> ErasureReport:
        """Ask every node whether it still holds anything that an erasure removes.

        This erases nothing, and can be repeated at any later time. Once the replicas that answer
        have rewritten their files, it also makes the nodes drop their cached records of the topic,
        and begin any pending purge of their journals at once.

        Args:
            topic: The name of the topic.
            receipt: The result of `erase_keys`.

        Returns:
            The state of each replica and each node.

        Raises:
            TopicUnknown: The topic does not exist.
            ValueError: The receipt is damaged, or belongs to another topic or cluster.
        """
        topic = topic_name(topic)
        check_text(receipt=receipt)
        decoded_receipt = ErasureReceipt.decode(receipt)
        report = await self._query_all_nodes(topic, decoded_receipt, finish=False)
        if not any(replica.state in {"rewriting", "waiting"} for replica in report.replicas):
            # Only now can no leader put an erased record into a cache again. The second survey also
            # finds a copy that began while the first one was under way.
            report = await self._query_all_nodes(topic, decoded_receipt, finish=True)
        return report

    async def _query_all_nodes(
        self, topic: str, receipt: ErasureReceipt, *, finish: bool
    ) -> ErasureReport:
        """Ask every node for the state of an erasure, and combine the answers into a report.

        With `finish`, the nodes also drop their cached records and begin to purge their journals.
        """
        metadata_response = await self._fetch_topic_metadata(topic)
        receipt.check(metadata_response.cluster_id, topic, metadata_response.topics[0].topic_id)
        request = pb.DescribeErasureRequest(
            topic=topic, topic_id=receipt.topic_id, orders=receipt.orders(), finish=finish
        )
        responses_by_node_id: ErasureResponses = {}

        async def ask(node: pb.Node) -> None:
            try:
                async with asyncio.timeout(ANSWER_TIMEOUT_MS / 1_000):  # This includes a login.
                    response = await self._metadata.connections.to(node.address).unary(
                        request, pb.DescribeErasureResponse, ANSWER_TIMEOUT_MS
                    )
            except ClientError as error:
                responses_by_node_id[node.node_id] = _describe_node_failure(error)
            except TimeoutError:
                responses_by_node_id[node.node_id] = (
                    f"it did not answer within {ANSWER_TIMEOUT_MS / 1_000:g} s"
                )
            else:
                wrong_node_message = f"node {response.node_id} answered at its address"
                responses_by_node_id[node.node_id] = (
                    response if response.node_id == node.node_id else wrong_node_message
                )

        await asyncio.gather(*map(ask, metadata_response.nodes))
        return build_erasure_report(
            metadata_response,
            receipt,
            responses_by_node_id,
            self._metadata.environment.clock.wall_ms(),
        )

    async def _fetch_topic_metadata(self, topic: str) -> pb.GetMetadataResponse:
        await self._metadata.topic(topic)  # This waits for a topic that was just created.
        request = pb.GetMetadataRequest(topics=[topic])
        metadata_response = await self._metadata.call_any_node(
            request, pb.GetMetadataResponse, idempotent=True
        )
        if metadata_response.topics[0].HasField("error"):
            raise error_from_proto(metadata_response.topics[0].error)
        return metadata_response


def _describe_node_failure(error: ClientError) -> str:
    if isinstance(error, TlsFailed):
        return f"no secure connection to it could be made: {error.message}"
    if isinstance(error, ConnectionLost):
        return "it is not running, or cannot be reached from this machine"
    return f"it could not be checked: {error.message}"


def _key_bytes(key: object) -> bytes:
    if isinstance(key, str) and is_utf8_encodable(key):
        return key.encode()
    if isinstance(key, bytes | bytearray | memoryview):
        return bytes(key)
    raise TypeError(
        f"a key is of type {type(key).__name__}; give bytes, or text that is valid UTF-8"
    )
