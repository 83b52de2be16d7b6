"""Routes the methods of Google's API to their functions, and turns errors into gRPC statuses."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Final, TypeAlias
from weakref import WeakKeyDictionary

import grpc
from google.protobuf.message import DecodeError
from grpc import StatusCode

from streamlog.client import Client, ClientError, ConnectionLost, QueueUnknown, TopicUnknown
from streamlog.client.errors import message_without_grpc_prefix
from streamlog.gateways.pubsub import leases, subscriptions, topics
from streamlog.gateways.pubsub.api import (
    Proto,
    PubSubError,
    invalid_argument,
    pb,
    unsupported_error,
)
from streamlog.gateways.pubsub.caller import PUBLISHING_BYTES_MAX, PubSubCaller
from streamlog.gateways.pubsub.logins import PubSubClients
from streamlog.gateways.pubsub.names import PubSubNames, ResourceKind
from streamlog.gateways.pubsub.streaming import StreamingPullCall
from streamlog.model.shares import SharedLimit

_Context: TypeAlias = "grpc.aio.ServicerContext[Proto, Proto]"
_Method = Callable[[PubSubCaller, Proto], Awaitable[Proto]]
_METHODS: Final[dict[str, tuple[Proto, _Method]]] = {
    "Publisher/CreateTopic": (pb.Topic, topics.create),
    "Publisher/GetTopic": (pb.GetTopicRequest, topics.get),
    "Publisher/UpdateTopic": (pb.UpdateTopicRequest, topics.update),
    "Publisher/ListTopics": (pb.ListTopicsRequest, topics.list_topics),
    "Publisher/ListTopicSubscriptions": (
        pb.ListTopicSubscriptionsRequest,
        topics.list_subscriptions,
    ),
    "Publisher/DeleteTopic": (pb.DeleteTopicRequest, topics.delete),
    "Publisher/Publish": (pb.PublishRequest, topics.publish),
    "Subscriber/CreateSubscription": (pb.Subscription, subscriptions.create),
    "Subscriber/GetSubscription": (pb.GetSubscriptionRequest, subscriptions.get),
    "Subscriber/UpdateSubscription": (pb.UpdateSubscriptionRequest, subscriptions.update),
    "Subscriber/ListSubscriptions": (pb.ListSubscriptionsRequest, subscriptions.list_subscriptions),
    "Subscriber/DeleteSubscription": (pb.DeleteSubscriptionRequest, subscriptions.delete),
    "Subscriber/ModifyPushConfig": (pb.ModifyPushConfigRequest, subscriptions.modify_push_config),
    "Subscriber/Seek": (pb.SeekRequest, subscriptions.seek),
    "Subscriber/Acknowledge": (pb.AcknowledgeRequest, leases.acknowledge),
    "Subscriber/ModifyAckDeadline": (pb.ModifyAckDeadlineRequest, leases.modify_deadline),
}
_UNSUPPORTED_FEATURES: Final = {
    "Snapshot": "snapshots",
    "SchemaService": "schemas",
    "IAMPolicy": "IAM policies",
    "DetachSubscription": "detaching a subscription",
}
"""The unsupported Pub/Sub features, keyed by a word that occurs in the names of their gRPC methods.

The value names the feature in the error message.
"""
_STATUS_BY_NUMBER: Final = {each.value[0]: each for each in StatusCode}


def grpc_handlers(clients: PubSubClients, project: str) -> list[grpc.GenericRpcHandler]:
    """Return the handlers that serve the Pub/Sub API in a grpc.aio server.

    The topics and subscriptions of `project` have the same names in the cluster. Others get a prefix.
    """
    return [_PubSubService(clients, PubSubNames(project))]


class _PubSubService(grpc.GenericRpcHandler):
    """Routes the gRPC calls of Pub/Sub's Publisher and Subscriber services to their functions."""

    def __init__(self, clients: PubSubClients, names: PubSubNames) -> None:
        self._clients = clients
        self._names = names
        self._publish_bytes_limit = SharedLimit(PUBLISHING_BYTES_MAX)
        self._callers: WeakKeyDictionary[Client, PubSubCaller] = WeakKeyDictionary()

    def service(
        self, details: grpc.HandlerCallDetails
    ) -> grpc.RpcMethodHandler[Proto, Proto] | None:
        method_name = details.method.removeprefix("/google.pubsub.v1.")
        make_unary_handler = partial(
            grpc.unary_unary_rpc_method_handler, response_serializer=_serialize_response
        )
        if method_name in _METHODS:
            return make_unary_handler(partial(self._handle_unary, *_METHODS[method_name]))
        if method_name == "Subscriber/Pull":
            return make_unary_handler(self._handle_pull)
        if method_name == "Subscriber/StreamingPull":
            return grpc.stream_stream_rpc_method_handler(
                self._handle_streaming_pull, None, _serialize_response
            )
        feature = next(
            (
                feature
                for method_keyword, feature in _UNSUPPORTED_FEATURES.items()
                if method_keyword in method_name
            ),
            None,
        )
        return make_unary_handler(partial(_refuse_unsupported, feature)) if feature else None

    async def _handle_unary(
        self, request_type: Proto, method: _Method, request_bytes: bytes, context: _Context
    ) -> Proto:
        async with self._use_caller(context) as caller:
            return await method(caller, _parse_request(request_type, request_bytes))

    async def _handle_pull(self, request: bytes, context: _Context) -> Proto:
        method = partial(leases.pull, time_left_s=context.time_remaining())
        return await self._handle_unary(pb.PullRequest, method, request, context)

    async def _handle_streaming_pull(
        self, raw_requests: AsyncIterator[bytes], context: _Context
    ) -> None:
        requests = (
            _parse_request(pb.StreamingPullRequest, raw_request)
            async for raw_request in raw_requests
        )
        async with self._use_caller(context) as caller:
            if (first_request := await anext(requests, None)) is not None:
                await StreamingPullCall(caller, first_request, context).run(requests)

    @asynccontextmanager
    async def _use_caller(self, context: _Context) -> AsyncIterator[PubSubCaller]:
        """Yield the `PubSubCaller` for a call's login, and turn the block's errors into a gRPC status."""
        try:
            async with self._clients.use_client(context) as client:
                if client not in self._callers:
                    user = await self._clients.user_of(context)
                    self._callers.setdefault(
                        client, PubSubCaller(client, self._names, user, self._publish_bytes_limit)
                    )
                yield self._callers[client]
        except PubSubError as refusal:
            await _abort(context, refusal)
        except ClientError as error:
            if isinstance(error, ConnectionLost):
                gateway_log = self._clients.log
                gateway_log.warn(
                    "cluster_unreachable", "cluster", error=message_without_grpc_prefix(error)
                )
            await _abort(context, PubSubError(_status_code_of(error), self._error_message(error)))

    def _error_message(self, error: ClientError) -> str:
        """Return the message for a cluster's error, with Pub/Sub's names for topics and subscriptions."""
        message = message_without_grpc_prefix(error)
        if isinstance(error, ConnectionLost):
            return f"The gateway cannot reach the cluster: {message}"
        if isinstance(error, TopicUnknown | QueueUnknown) and (
            name_match := re.search("'(.+?)'", message)
        ):
            kind: ResourceKind = "topics" if isinstance(error, TopicUnknown) else "subscriptions"
            resource_name = self._names.to_resource_name(kind, name_match[1]) or name_match[1]
            message = f"The {kind[:-1]} {resource_name} does not exist."
            if not resource_name.startswith(f"projects/{self._names.project}/"):
                message += f" The cluster's own names are in the project {self._names.project!r} (--project)."
        return message


def _status_code_of(error: ClientError) -> StatusCode:
    """Return the gRPC status for an error of the cluster.

    Most temporary errors become UNAVAILABLE, because all of Google's clients retry that status.
    """
    code = _STATUS_BY_NUMBER[error.code]
    should_keep_code = code in (StatusCode.NOT_FOUND, StatusCode.RESOURCE_EXHAUSTED)
    is_temporary = error.retriable or error.indefinite
    return StatusCode.UNAVAILABLE if is_temporary and not should_keep_code else code


async def _refuse_unsupported(feature: str, _: bytes, context: _Context) -> None:
    await _abort(context, unsupported_error(feature))


async def _abort(context: _Context, refusal: PubSubError) -> None:
    trailers = (("grpc-status-details-bin", refusal.details),) if refusal.details else ()
    await context.abort(refusal.code, refusal.message[:600], trailers)


def _parse_request(request_type: Proto, request_bytes: bytes) -> Proto:
    try:
        return request_type.FromString(request_bytes)
    except DecodeError:
        raise invalid_argument(
            f"The request is not a valid {request_type.DESCRIPTOR.full_name}."
        ) from None


def _serialize_response(response: Proto) -> bytes:
    return bytes(response.SerializeToString())
