"""Kafka's names and values of topic settings."""

import pytest

from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.kafka_topic import (
    config_to_kafka_settings,
    overrides_from_kafka_settings,
)
from streamlog.model.settings.topic import TopicConfig


@pytest.mark.parametrize(
    ("given", "stored"),
    [
        ("retention.ms=-1", {"retention.ms": "-1"}),
        ("retention.ms=0", {"retention.ms": "1"}),
        ("retention.ms=9223372036854775807", {"retention.ms": "-1"}),
        ("max.message.bytes= 2000000", {"max.batch.bytes": "2000000"}),
        ("message.timestamp.type=LogAppendTime", {"message.timestamp.type": "append"}),
        ("compression.type=uncompressed", {"compression.type": "none"}),
        ("compression.type=snappy", {"compression.type": "producer"}),
        ("compression.zstd.level=-5", {"compression.level": "1"}),
        ("cleanup.policy=delete, compact", {"cleanup.policy": "compact,delete"}),
        ("min.insync.replicas=2", {}),
        ("flush.ms=9223372036854775807", {}),
        ("unclean.leader.election.enable=False", {}),
    ],
)
def test_what_is_accepted_is_described_so_that_it_can_be_given_again(given, stored):
    assert overrides_from_kafka_settings(dict([given.split("=")]), 3) == stored
    config = TopicConfig.from_overrides(stored)
    assert (
        TopicConfig.from_overrides(
            overrides_from_kafka_settings(config_to_kafka_settings(config, 3), 3)
        )
        == config
    )


@pytest.mark.parametrize(
    ("name", "value", "hint"),
    [
        ("cleanup.policy", "compact,shred", "both as compact,delete"),
        ("merge.batches", "true", "not a setting"),
        ("compression.type", "brotli", "producer, zstd, uncompressed, gzip"),
        ("max.message.bytes", "100000000", "16777216"),
        ("max.batch.bytes", "2000", "did you mean max.message.bytes"),
        ("min.insync.replicas", "3", "1 to 2"),
        ("unclean.leader.election.enable", "true", "not supported"),
        ("min.cleanable.dirty.ratio", "1.5", "from 0 to 1"),
        ("delete.retention.ms", "soon", "whole number"),
        ("segment.ms", "0", "1 to"),
        ("retention.ms", None, "give a value"),
        pytest.param("retention.ms", "9" * 5_000, "whole number", id="huge"),
    ],
)
def test_a_refusal_has_kafkas_name(name, value, hint):
    with pytest.raises(StreamlogError, match=f"{name}.*{hint}") as refusal:
        overrides_from_kafka_settings({name: value}, 3)
    assert refusal.value.reason is Reason.INVALID_CONFIG
