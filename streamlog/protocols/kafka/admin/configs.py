"""Serves DescribeConfigs, AlterConfigs and IncrementalAlterConfigs. Node settings are read-only."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from streamlog.cluster.metadata.checks import check_topic_name
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.kafka_topic import (
    DECLARED_KEY_PREFIX,
    KAFKA_SETTING_NAMES,
    NATIVE_KEY_BY_KAFKA_NAME,
    config_to_kafka_settings,
    is_declaration,
    kafka_prefixed_overrides,
    native_keys_for_kafka_setting,
    overrides_from_kafka_settings,
    split_cleanup_policy,
    values_set_by_kafka_clients,
)
from streamlog.model.settings.node import NODE_SETTINGS, NodeConfig
from streamlog.model.settings.setting import field_name_of, invalid_value_error
from streamlog.model.settings.topic import CLEANUP_POLICY, TopicConfig
from streamlog.protocols.kafka.admin.entries import (
    capture_error_in,
    group_by,
    invalid_request_error,
    require_single_entry,
)
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.messages import alter_configs as whole
from streamlog.protocols.kafka.messages import describe_configs as describe
from streamlog.protocols.kafka.messages import incremental_alter_configs as incremental
from streamlog.protocols.kafka.messages.describe_configs import (
    DescribeConfigsResourceResult as Config,
)
from streamlog.protocols.kafka.records.leaders import find_topic
from streamlog.v1 import admin_service_pb2 as pb

TOPIC = 2
BROKER = 4
SET, DELETE, APPEND, SUBTRACT = range(4)
_SOURCE_TOPIC, _SOURCE_BROKER, _SOURCE_DEFAULT = 1, 4, 5
"""Kafka's codes for the source of a setting's value: the topic, the broker, or the default."""
_TYPE_LONG: Final = 5
_NAME_SUFFIXES_BY_TYPE: Final = {
    1: (".enable", ".disable", "preallocate"),  # Boolean.
    2: (".type", ".rack", ".version"),  # String.
    3: (".level", "insync.replicas", "segment.bytes", "message.bytes", "index.bytes"),  # Int.
    6: (".ratio",),  # Double.
    7: (".policy", ".throttled.replicas"),  # List.
}
"""Kafka's value types, each with the suffixes of the setting names that have that type."""
_NODE_SETTING_BY_KAFKA_NAME: Final = {
    "auto.create.topics.enable": "auto.create.topics",
    "broker.id": "node.id",
    "broker.rack": "rack",
    "default.replication.factor": "default.replication.factor",
    "log.retention.check.interval.ms": "retention.check.ms",
    "node.id": "node.id",
    "num.partitions": "default.partitions",
    "offsets.topic.num.partitions": "groups.partitions",
    "offsets.topic.replication.factor": "groups.replication.factor",
    "socket.request.max.bytes": "message.bytes",
}
_TOPIC_SETTING_BY_BROKER_CONFIG: Final = {
    "log.cleanup.policy": CLEANUP_POLICY,
    "log.retention.bytes": "retention.bytes",
    "log.retention.ms": "retention.ms",
    "log.segment.bytes": "segment.bytes",
    "message.max.bytes": "max.batch.bytes",
}


def topic_configs(overrides: Mapping[str, str], replication_factor: int) -> list[Config]:
    """List a topic's settings under Kafka's names.

    A value that a Kafka client has set is reported as that client wrote it.
    """
    config = TopicConfig.from_stored(overrides)
    kafka_values = values_set_by_kafka_clients(overrides.items(), config, replication_factor)
    native_overrides = config.overrides()
    return [
        _config_entry(
            name,
            value,
            _SOURCE_TOPIC
            if name in kafka_values or NATIVE_KEY_BY_KAFKA_NAME.get(name, name) in native_overrides
            else _SOURCE_DEFAULT,
        )
        for name, value in sorted(
            (config_to_kafka_settings(config, replication_factor) | kafka_values).items()
        )
    ]


def is_refusal_by_older_release(error: StreamlogError) -> bool:
    """Return whether a topic change failed because the metadata leader runs an older release.

    Such a leader cannot store the original text of Kafka settings (their "declared values"). The caller
    then repeats the change without that text, so that the change succeeds during a rolling upgrade.
    """
    return error.reason is Reason.INVALID_CONFIG and is_declaration(error.metadata.get("key", ""))


def _node_configs(config: NodeConfig) -> list[Config]:
    configs = [
        _config_entry(
            kafka_name, TopicConfig().value_text(native_key), _SOURCE_DEFAULT, read_only=True
        )
        for kafka_name, native_key in _TOPIC_SETTING_BY_BROKER_CONFIG.items()
    ]
    for name, key in _NODE_SETTING_BY_KAFKA_NAME.items():
        setting = NODE_SETTINGS[key]
        value = getattr(config, field_name_of(key))
        source = _SOURCE_DEFAULT if value == setting.default else _SOURCE_BROKER
        configs.append(_config_entry(name, setting.format(value), source, read_only=True))
    return configs


def _config_entry(name: str, value: str, source: int, *, read_only: bool = False) -> Config:
    config_type = next(
        (
            kind
            for kind, name_suffixes in _NAME_SUFFIXES_BY_TYPE.items()
            if name.endswith(name_suffixes)
        ),
        _TYPE_LONG,
    )
    return Config(
        name,
        value,
        read_only,
        source,
        config_type=config_type,
        is_default=source == _SOURCE_DEFAULT,
    )


async def describe_configs(
    node_services: KafkaNodeServices, request: KafkaRequest[describe.DescribeConfigsRequest]
) -> describe.DescribeConfigsResponse:
    """Describe the settings of topics and of this node.

    The broker name "" asks for Kafka's dynamic cluster-wide defaults, of which there are none.
    """
    results = []
    for (resource_type, name), (resource, *_) in group_by(
        request.body.resources, _resource_key
    ).items():
        results.append(result := describe.DescribeConfigsResult(0, None, resource_type, name))
        async with capture_error_in(result):
            if resource_type == TOPIC:
                check_topic_name(name)
                topic = find_topic(node_services, request.call, name)
                configs = topic_configs(dict(topic.overrides), len(topic.partitions[0].replicas))
            else:
                await _check_broker_resource(
                    request, resource_type, name, [node_services.settings.current.node_id]
                )
                configs = _node_configs(node_services.settings.current) if name else []
            requested_keys = resource.configuration_keys
            result.configs = [
                config for config in configs if not requested_keys or config.name in requested_keys
            ]
            for config in result.configs if request.body.include_synonyms else ():
                own_synonym = describe.DescribeConfigsSynonym(
                    config.name, config.value, config.config_source
                )
                config.synonyms = [own_synonym]
    return describe.DescribeConfigsResponse(results=results)


async def alter_configs(
    node_services: KafkaNodeServices, request: KafkaRequest[whole.AlterConfigsRequest]
) -> whole.AlterConfigsResponse:
    """Replace each resource's settings. Settings that are not named return to their defaults."""
    results = []
    for (resource_type, name), entries in group_by(request.body.resources, _resource_key).items():
        results.append(result := whole.AlterConfigsResourceResponse(0, None, resource_type, name))
        async with capture_error_in(result):
            requested_configs = require_single_entry(name, entries).configs
            changes = [
                incremental.AlterableConfig(config.name, SET, config.value)
                for config in requested_configs
            ]
            omitted_names = sorted(
                {*KAFKA_SETTING_NAMES} - {config.name for config in requested_configs}
            )
            changes += [
                incremental.AlterableConfig(setting_name, DELETE) for setting_name in omitted_names
            ]
            await _alter_resource(node_services, request, resource_type, name, changes)
    return whole.AlterConfigsResponse(responses=results)


async def incremental_alter_configs(
    node_services: KafkaNodeServices,
    request: KafkaRequest[incremental.IncrementalAlterConfigsRequest],
) -> incremental.IncrementalAlterConfigsResponse:
    """Answer IncrementalAlterConfigs. The changes to one topic are applied together or not at all."""
    results = []
    for (resource_type, name), entries in group_by(request.body.resources, _resource_key).items():
        results.append(
            result := incremental.AlterConfigsResourceResponse(0, None, resource_type, name)
        )
        async with capture_error_in(result):
            await _alter_resource(
                node_services,
                request,
                resource_type,
                name,
                require_single_entry(name, entries).configs,
            )
    return incremental.IncrementalAlterConfigsResponse(responses=results)


async def _alter_resource(
    node_services: KafkaNodeServices,
    request: KafkaRequest[Any],
    resource_type: int,
    name: str,
    changes: Sequence[incremental.AlterableConfig],
) -> None:
    if resource_type != TOPIC:
        await _check_broker_resource(
            request,
            resource_type,
            name,
            [node.node_id for node in node_services.cluster.view.nodes()],
        )
        # After each reassignment Kafka's tool deletes throttles, whether there are any or not.
        for change in changes:
            if change.config_operation != DELETE:
                hint = "change a node's settings in its file, and send it SIGHUP"
                raise invalid_value_error(change.name[:255], change.value and "…", hint)
        return
    topic = find_topic(node_services, request.call, name)
    replication_factor = len(topic.partitions[0].replicas)
    kafka_values = values_set_by_kafka_clients(topic.overrides, topic.config, replication_factor)
    cleanup_policy = kafka_values.get(CLEANUP_POLICY, topic.config.cleanup_policy)
    new_values_by_name, deleted_names = _split_sets_and_deletes(changes, cleanup_policy)
    native_overrides = overrides_from_kafka_settings(new_values_by_name, replication_factor)
    stored_overrides = dict(topic.overrides)
    # A setting of Kafka 3.x shares its native keys with two others, which may be declared themselves.
    kept_keys = {
        key
        for kafka_name, key in NATIVE_KEY_BY_KAFKA_NAME.items()
        if DECLARED_KEY_PREFIX + kafka_name in stored_overrides and kafka_name not in deleted_names
    }
    keys_to_unset = (
        {key for kafka_name in deleted_names for key in native_keys_for_kafka_setting(kafka_name)}
        - kept_keys
        - native_overrides.keys()
    )
    native_only_request = pb.AlterTopicRequest(
        name=name,
        set=native_overrides,
        unset=sorted(keys_to_unset),
        validate_only=request.body.validate_only,
    )
    full_request = pb.AlterTopicRequest(
        set=kafka_prefixed_overrides(new_values_by_name),
        unset=[DECLARED_KEY_PREFIX + kafka_name for kafka_name in deleted_names],
    )
    full_request.MergeFrom(native_only_request)
    try:
        await request.call_native("AlterTopic", full_request, pb.AlterTopicResponse)
    except StreamlogError as error:
        if not is_refusal_by_older_release(error):
            raise
        await request.call_native("AlterTopic", native_only_request, pb.AlterTopicResponse)


def _split_sets_and_deletes(
    changes: Sequence[incremental.AlterableConfig], cleanup_policy: str
) -> tuple[dict[str, str], list[str]]:
    """Split config changes into the values to set and the names of the settings to delete.

    `cleanup_policy` is the topic's current `cleanup.policy`, the only setting that allows APPEND and SUBTRACT.
    """
    new_values_by_name = {}
    deleted_names = []
    for setting_name, entries in group_by(
        changes, lambda config_change: config_change.name
    ).items():
        native_keys_for_kafka_setting(setting_name)  # Raises for an unknown name.
        change = require_single_entry(setting_name, entries)
        operation = change.config_operation
        if operation == DELETE:
            deleted_names.append(setting_name)
        elif change.value is None:
            raise invalid_request_error(
                f"{setting_name} has no value: give one, or delete the setting"
            )
        elif operation == SET:
            new_values_by_name[setting_name] = change.value
        elif (operation, setting_name) == (APPEND, CLEANUP_POLICY):
            new_values_by_name[setting_name] = f"{cleanup_policy},{change.value}"
        elif (operation, setting_name) == (SUBTRACT, CLEANUP_POLICY):
            removed_policies = split_cleanup_policy(change.value)
            new_values_by_name[setting_name] = ",".join(
                policy_name
                for policy_name in split_cleanup_policy(cleanup_policy)
                if policy_name not in removed_policies
            )
        else:
            raise invalid_value_error(
                setting_name, change.value, f"use SET or DELETE, not operation {operation}"
            )
    return new_values_by_name, deleted_names


def _resource_key(entry: Any) -> tuple[int, str]:
    return entry.resource_type, entry.resource_name


async def _check_broker_resource(
    request: KafkaRequest[Any], resource_type: int, name: str, broker_ids: Sequence[int]
) -> None:
    """Check that the resource is a broker with one of these ids, and that the user may describe it."""
    if resource_type != BROKER:
        raise invalid_request_error(
            f"resource type {resource_type} has no settings: only topics and brokers do"
        )
    if name not in ("", *map(str, broker_ids)):
        raise invalid_request_error(
            f"the broker is {name[:255]!r}, at this node it must be one of {broker_ids}"
        )
    await request.call_native(
        "DescribeCluster", pb.DescribeClusterRequest(), pb.DescribeClusterResponse
    )
