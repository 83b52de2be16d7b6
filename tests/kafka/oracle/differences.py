"""Where we do not answer as Kafka does, on purpose. A pattern matches the end of a line of
`recording.disagreements`."""

import re

DIFFERENCES = {
    "no leader epochs are told": [
        "/leader_epoch: 0 -> -",
        "ShareGroupOffsets .*/leader_epoch: - -> -1",
    ],
    "a producer's epoch must begin with sequence 0": ["not from 0/.* -> UNKNOWN_PRODUCER_ID"],
    "a repeated batch is answered as the first time": ["repeated/.*/log_append_time_ms: some -> -"],
    "a commit that may have overtaken its batches can be retried once": [
        "EndTxn v5: nothing to commit/.* -> CONCURRENT_TRANSACTIONS"
    ],
    "timestamps have no limit by default": [r"timestamp.after.max.ms/value: 3600000 -> \d{19}"],
    "moves of replicas are not cancelled": ["cancel/.* -> INVALID_REPLICA_ASSIGNMENT"],
    "only users have quotas": ["DescribeClientQuotas .*unknown kind/.*UNSUPPORTED_VERSION -> -"],
    "a disk's size and a member's rack are not known": ["/total_bytes: some -> -", "near -> -"],
    "every voter has a directory id": ["/replica_directory_id: - -> some"],
    "a bad name is refused as a bad name": [
        "DeleteTopics .*/~a b/.* -> INVALID_TOPIC_EXCEPTION",
        "ConsumerGroupHeartbeat .*no name/.* -> INVALID_GROUP_ID",
    ],
    "what was not done is told without details": [
        "(no records|too few records|last offset|control batch|future|no sequence|without a name)/.*start_offset: 0 -> -",
        "future/.*/record_errors: .* -> -",
        "DescribeTopicPartitions .*/(~a b|~none)/topic_authorized_operations: 3576 -> -",
        "ElectLeaders .*all/replica_election_results: .* -> -",
        "only checked/.*/topic_id: some -> -",
        "rights/.*: cluster/(entries|responses|results): .* -> -",
    ],
    "a member whose group or epoch is unknown joins again": [
        "(OffsetCommit|ConsumerGroupHeartbeat) .*unknown group/.* -> UNKNOWN_MEMBER_ID",
        "ShareGroupHeartbeat .*a stranger/.* -> UNKNOWN_MEMBER_ID",
        "OffsetCommit .*ahead/.* -> UNKNOWN_MEMBER_ID",
    ],
    "a share consumer gets only the records that it has acquired": [r"released/.* -> \['1=b']"],
    "a share consumer's mistake is named": [
        "ShareFetch .*(no group|unknown topic)/error_code: UNKNOWN_SERVER_ERROR -> .*",
        "ShareAcknowledge .*overlapping/.* -> INVALID_REQUEST",
    ],
    "OffsetFetch checks no member": [
        "OffsetFetch .*(ahead|stranger)/groups/~g/error_code: .* -> -"
    ],
    "a group's error is also told for each partition, where aiokafka looks": [
        "rights/OffsetFetch v[23]: group.*/topics: - -> .*'error_code': 30}}}}"
    ],
    "assignments are repeated in a hand-over": [
        "b waits/assignment: - -> {}",
        r"a has all/assignment: - -> .*\[0, 1]}}}",
        r"a (gave it up|missed the answer)/assignment: - -> .*\[0]}}}",
        r"b has it/assignment: - -> .*\[1]}}}",
    ],
    "DescribeGroups knows all kinds of groups, and assignments of stable ones": [
        "consumer_group/DescribeGroups .*/(group_state|protocol_.*|members): (Dead|-) -> .*",
        "consumer_group/DescribeGroups .*/error_code: GROUP_ID_NOT_FOUND -> -",
        "rebalancing/.*/member_assignment: all -> -",
    ],
    "there are fewer operations; DESCRIBE includes settings, a login gives a producer id": [
        "authorized_operations: (8096 -> 1408|3400 -> 1352|256 -> 1280)",
        "DescribeConfigs .*~seen/error_code: TOPIC_AUTHORIZATION_FAILED -> -",
        "InitProducerId .*: CLUSTER_AUTHORIZATION_FAILED -> -",
    ],
    "ACLs are of existing users and all hosts, and a request changes them in one step": [
        "CreateAcls .*unknown user/.*: - -> RESOURCE_NOT_FOUND",
        "CreateAcls .*one host/.*: - -> INVALID_REQUEST",
        "CreateAcls .*good and bad/.*: - -> INVALID_REQUEST",
        "overlapping/filter_results/0'/matching_acls/~t: .* -> -",
    ],
}
PATTERNS = [re.compile(f"{each}$") for patterns in DIFFERENCES.values() for each in patterns]


def unexplained(lines):
    return [line for line in lines if not any(each.search(line) for each in PATTERNS)]


def outdated(lines):
    return [each.pattern for each in PATTERNS if not any(map(each.search, lines))]
