"""Lists Kafka's APIs for metadata and administration, with their handlers."""

from functools import partial

from streamlog.access.access import Access
from streamlog.model.log_limit import LogLimit
from streamlog.protocols.kafka.admin import (
    acls,
    configs,
    elections,
    metadata,
    quorum,
    replicas,
    topic_partitions,
    topics,
    users,
)
from streamlog.protocols.kafka.admin.entries import as_a_whole
from streamlog.protocols.kafka.api import AnyApi, Api, Parts
from streamlog.protocols.kafka.messages.alter_configs import AlterConfigsRequest
from streamlog.protocols.kafka.messages.alter_partition_reassignments import (
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
)
from streamlog.protocols.kafka.messages.alter_user_scram_credentials import (
    AlterUserScramCredentialsRequest,
)
from streamlog.protocols.kafka.messages.create_acls import CreateAclsRequest
from streamlog.protocols.kafka.messages.create_partitions import (
    CreatePartitionsRequest,
)
from streamlog.protocols.kafka.messages.create_topics import CreateTopicsRequest
from streamlog.protocols.kafka.messages.delete_acls import DeleteAclsRequest
from streamlog.protocols.kafka.messages.delete_records import DeleteRecordsRequest
from streamlog.protocols.kafka.messages.delete_topics import DeleteTopicsRequest
from streamlog.protocols.kafka.messages.describe_acls import (
    DescribeAclsRequest,
    DescribeAclsResponse,
)
from streamlog.protocols.kafka.messages.describe_client_quotas import (
    DescribeClientQuotasRequest,
    DescribeClientQuotasResponse,
)
from streamlog.protocols.kafka.messages.describe_cluster import (
    DescribeClusterRequest,
)
from streamlog.protocols.kafka.messages.describe_configs import (
    DescribeConfigsRequest,
)
from streamlog.protocols.kafka.messages.describe_log_dirs import (
    DescribeLogDirsRequest,
)
from streamlog.protocols.kafka.messages.describe_quorum import (
    DescribeQuorumRequest,
    DescribeQuorumResponse,
)
from streamlog.protocols.kafka.messages.describe_topic_partitions import (
    DescribeTopicPartitionsRequest,
)
from streamlog.protocols.kafka.messages.describe_user_scram_credentials import (
    DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
)
from streamlog.protocols.kafka.messages.elect_leaders import ElectLeadersRequest
from streamlog.protocols.kafka.messages.incremental_alter_configs import (
    IncrementalAlterConfigsRequest,
)
from streamlog.protocols.kafka.messages.list_partition_reassignments import (
    ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse,
)
from streamlog.protocols.kafka.messages.metadata import MetadataRequest


def apis(parts: Parts, access: Access) -> list[AnyApi]:
    log_limit = LogLimit(lambda: parts.clock.monotonic_ms() / 1_000)
    return [
        Api(MetadataRequest, partial(metadata.metadata, parts, log_limit)),
        Api(DescribeClusterRequest, partial(metadata.describe_cluster, parts)),
        Api(
            DescribeTopicPartitionsRequest,
            partial(topic_partitions.describe_topic_partitions, parts),
            topic_partitions.refused,
        ),
        Api(
            DescribeQuorumRequest,
            partial(quorum.describe_quorum, parts),
            as_a_whole(DescribeQuorumResponse),
        ),
        Api(ElectLeadersRequest, elections.Elections(parts, access).elect, elections.refused),
        Api(CreateTopicsRequest, partial(topics.create_topics, parts)),
        Api(CreatePartitionsRequest, partial(topics.create_partitions, parts)),
        Api(DeleteTopicsRequest, partial(topics.delete_topics, parts)),
        Api(DeleteRecordsRequest, partial(topics.delete_records, parts)),
        Api(DescribeConfigsRequest, partial(configs.describe_configs, parts)),
        Api(AlterConfigsRequest, partial(configs.alter_configs, parts)),
        Api(IncrementalAlterConfigsRequest, partial(configs.incremental_alter_configs, parts)),
        Api(DescribeLogDirsRequest, replicas.describe_log_dirs),
        Api(
            ListPartitionReassignmentsRequest,
            partial(replicas.list_reassignments, parts),
            as_a_whole(ListPartitionReassignmentsResponse),
        ),
        Api(
            AlterPartitionReassignmentsRequest,
            partial(replicas.alter_reassignments, parts),
            as_a_whole(AlterPartitionReassignmentsResponse),
        ),
        Api(
            DescribeAclsRequest,
            partial(acls.describe_acls, parts),
            as_a_whole(DescribeAclsResponse),
        ),
        Api(CreateAclsRequest, acls.create_acls, acls.none_created),
        Api(DeleteAclsRequest, partial(acls.delete_acls, parts), acls.none_deleted),
        Api(
            DescribeUserScramCredentialsRequest,
            partial(users.describe_credentials, parts),
            as_a_whole(DescribeUserScramCredentialsResponse),
        ),
        Api(AlterUserScramCredentialsRequest, users.alter_credentials),
        Api(
            DescribeClientQuotasRequest,
            partial(users.describe_quotas, parts),
            as_a_whole(DescribeClientQuotasResponse),
        ),
    ]
