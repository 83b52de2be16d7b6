"""Calls a Pub/Sub gateway with plain gRPC, which retries nothing and looks for no credentials."""

import grpc

from streamlog.gateways.pubsub.api import pb
from tests.support.processes.cli_shell import TIMEOUT_S


def channel_to(address, ca_file=None):
    """Return a channel that compresses its requests, as Google's clients can."""
    options, gzip = [("grpc.enable_http_proxy", 0)], grpc.Compression.Gzip
    if ca_file is None:
        return grpc.insecure_channel(address, options, gzip)
    trust = grpc.ssl_channel_credentials(ca_file.read_bytes())
    return grpc.secure_channel(address, trust, options, gzip)


def bearer(token):
    return [("authorization", f"Bearer {token}")]


def answer(channel, method, request, metadata):
    service = "Publisher" if "Topic" in method or method == "Publish" else "Subscriber"
    call = channel.unary_unary(f"/google.pubsub.v1.{service}/{method}")
    return call(request.SerializeToString(), TIMEOUT_S, metadata)


def status(channel, method="ListTopics", request=None, metadata=()):
    """Return the name of a call's status code."""
    try:
        answer(channel, method, request or pb.ListTopicsRequest(project="projects/local"), metadata)
    except grpc.RpcError as error:
        print(method, error.details())
        return error.code().name
    return "OK"
