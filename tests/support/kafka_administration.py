"""Short ways to write Kafka's administrative requests and to read their answers."""

from streamlog.protocols.kafka.admin.configs import TOPIC
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages import create_partitions as grow
from streamlog.protocols.kafka.messages import create_topics as create
from streamlog.protocols.kafka.messages import describe_quorum as quorum
from streamlog.protocols.kafka.messages import incremental_alter_configs as alter
from streamlog.protocols.kafka.messages.describe_configs import (
    DescribeConfigsRequest,
    DescribeConfigsResource,
)
from streamlog.protocols.kafka.messages.metadata import MetadataRequest, MetadataRequestTopic

QUORUM = quorum.DescribeQuorumRequest(
    [quorum.RequestedTopicData("__cluster_metadata", [quorum.RequestedPartitionData(0)])]
)


def errors(answer):
    """The names of all error codes in it."""
    if isinstance(answer, list):
        return [name for each in answer for name in errors(each)]
    own = [ErrorCode(answer.error_code).name] if getattr(answer, "error_code", 0) else []
    return own + errors([getattr(answer, name) for name in getattr(answer, "__slots__", ())])


def asking(*topics, **fields):
    named = [
        MetadataRequestTopic(each) if isinstance(each, bytes) else MetadataRequestTopic(name=each)
        for each in topics
    ]
    return MetadataRequest(named or None, **fields)


def creating(name="new", count=-1, factor=-1, on=(), config=(), **fields):
    assigned = [create.CreatableReplicaAssignment(*each) for each in enumerate(on)]
    configs = [create.CreatableTopicConfig(*config)] if config else []
    topic = create.CreatableTopic(name, count, factor, assigned, configs)
    return create.CreateTopicsRequest([topic], **fields)


def growing(count, *on, name="t", **fields):
    topic = grow.CreatePartitionsTopic(name, count, [*map(grow.CreatePartitionsAssignment, on)])
    return grow.CreatePartitionsRequest([topic], **fields)


def describing(kind, name):
    return DescribeConfigsRequest([DescribeConfigsResource(kind, name)])


def altering(*changes, kind=TOPIC, name="t", **fields):
    resource = alter.AlterConfigsResource(kind, name, [alter.AlterableConfig(*c) for c in changes])
    return alter.IncrementalAlterConfigsRequest([resource], **fields)
