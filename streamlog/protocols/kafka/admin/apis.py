"""Lists Kafka's APIs for metadata and administration, with their handlers."""

from functools import partial

from streamlog.access.access import Access
from streamlog.model.log_limit import LogRateLimiter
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
from streamlog.protocols.kafka.admin.entries import top_level_error_builder
from streamlog.protocols.kafka.api import AnyApi, KafkaApi, KafkaNodeServices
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


def apis(node_services: KafkaNodeServices, access: Access) -> list[AnyApi]:
    log_rate_limiter = LogRateLimiter(lambda: node_services.clock.monotonic_ms() / 1_000)
    return [
        KafkaApi(
            MetadataRequest, partial(metadata.handle_metadata, node_services, log_rate_limiter)
        ),
        KafkaApi(DescribeClusterRequest, partial(metadata.describe_cluster, node_services)),
        KafkaApi(
            DescribeTopicPartitionsRequest,
            partial(topic_partitions.describe_topic_partitions, node_services),
            topic_partitions.error_response,
        ),
        KafkaApi(
            DescribeQuorumRequest,
            partial(quorum.describe_quorum, node_services),
            top_level_error_builder(DescribeQuorumResponse),
        ),
        KafkaApi(
            ElectLeadersRequest,
            elections.LeaderElectionHandler(node_services, access).elect_leaders,
            elections.error_response,
        ),
        KafkaApi(CreateTopicsRequest, partial(topics.create_topics, node_services)),
        KafkaApi(CreatePartitionsRequest, partial(topics.create_partitions, node_services)),
        KafkaApi(DeleteTopicsRequest, partial(topics.delete_topics, node_services)),
        KafkaApi(DeleteRecordsRequest, partial(topics.delete_records, node_services)),
        KafkaApi(DescribeConfigsRequest, partial(configs.describe_configs, node_services)),
        KafkaApi(AlterConfigsRequest, partial(configs.alter_configs, node_services)),
        KafkaApi(
            IncrementalAlterConfigsRequest,
            partial(configs.incremental_alter_configs, node_services),
        ),
        KafkaApi(DescribeLogDirsRequest, replicas.describe_log_dirs),
        KafkaApi(
            ListPartitionReassignmentsRequest,
            partial(replicas.list_reassignments, node_services),
            top_level_error_builder(ListPartitionReassignmentsResponse),
        ),
        KafkaApi(
            AlterPartitionReassignmentsRequest,
            partial(replicas.alter_reassignments, node_services),
            top_level_error_builder(AlterPartitionReassignmentsResponse),
        ),
        KafkaApi(
            DescribeAclsRequest,
            partial(acls.describe_acls, node_services),
            top_level_error_builder(DescribeAclsResponse),
        ),
        KafkaApi(CreateAclsRequest, acls.create_acls, acls.create_acls_error_response),
        KafkaApi(
            DeleteAclsRequest,
            partial(acls.delete_acls, node_services),
            acls.delete_acls_error_response,
        ),
        KafkaApi(
            DescribeUserScramCredentialsRequest,
            partial(users.describe_credentials, node_services),
            top_level_error_builder(DescribeUserScramCredentialsResponse),
        ),
        KafkaApi(AlterUserScramCredentialsRequest, users.alter_credentials),
        KafkaApi(
            DescribeClientQuotasRequest,
            partial(users.describe_quotas, node_services),
            top_level_error_builder(DescribeClientQuotasResponse),
        ),
    ]
