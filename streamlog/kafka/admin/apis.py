"""The APIs of metadata and administration."""

from functools import partial

from streamlog.kafka.admin import metadata
from streamlog.kafka.api import AnyApi, Api, Parts
from streamlog.kafka.messages.describe_cluster import DescribeClusterRequest
from streamlog.kafka.messages.metadata import MetadataRequest


def apis(parts: Parts) -> list[AnyApi]:
    """Of one node."""
    return [
        Api(MetadataRequest, partial(metadata.metadata, parts)),
        Api(DescribeClusterRequest, partial(metadata.describe_cluster, parts)),
    ]
