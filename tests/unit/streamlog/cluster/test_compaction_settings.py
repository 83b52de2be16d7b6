"""The settings of compaction in the metadata, before and after the cluster version allows it."""

import pytest

from replication.types import DirectoryId, Membership, NodeId, Position, Replica, ReplicaId
from streamlog.cluster.metadata.codec import UnreadableMetadata
from streamlog.cluster.metadata.machine import MetadataMachine
from streamlog.cluster.metadata.records import (
    AlterTopic,
    CreateTopic,
    RaiseClusterVersion,
    RegisterNode,
)
from streamlog.cluster.metadata.state import BootstrapRecord
from streamlog.model.cluster_version import VERSION_WITH_COMPACTION
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.topic import (
    MAX_COMPACTION_LAG,
    MIN_COMPACTION_LAG,
    UNLIMITED,
    YEAR_MS,
    TopicConfig,
)
from tests.support.cluster_versions import release_with

NODE = Replica(ReplicaId(1), NodeId(1), DirectoryId(101))
MACHINE = MetadataMachine(BootstrapRecord(77, Membership((NODE,)), VERSION_WITH_COMPACTION - 1))
COMPACT = {"cleanup.policy": "compact"}


class Metadata:
    """One node that supports compaction, in a cluster whose version does not allow it yet."""

    def __init__(self):
        self.state, self.log = MACHINE.initial(), []
        self.register(VERSION_WITH_COMPACTION)

    def do(self, command):
        decision = MACHINE.decide(self.state, command)
        for record in decision.records:
            self.state = MACHINE.replay(self.state, record, Position(len(self.log)))
            self.log.append(MACHINE.encode(record))
        return decision.response

    def register(self, version):
        self.do(
            RegisterNode(
                77, NodeId(1), "n:1", "", DirectoryId(101), 1, 5, supported_version=version
            )
        )

    def create(self, settings, name="t"):
        return self.do(CreateTopic(name, 1, 1, settings)).config

    def alter(self, settings, unset=()):
        return self.do(AlterTopic("t", settings, unset)).config


@pytest.fixture
def metadata():
    return Metadata()


@pytest.mark.parametrize(
    ("text", "policy", "compacts", "deletes"),
    [
        ("delete", "delete", False, True),
        ("compact", "compact", True, False),
        (" delete , compact", "compact,delete", True, True),
    ],
)
def test_the_policy_says_what_applies(text, policy, compacts, deletes):
    config = TopicConfig.from_overrides({"cleanup.policy": text})
    assert (config.cleanup_policy, config.is_compacted, config.has_delete_policy) == (
        policy,
        compacts,
        deletes,
    )


@pytest.mark.parametrize("text", ["", "1.01", "-0.1", "nan", "0_1", "50%", "1e999"])
def test_the_dirty_ratio_is_a_number_from_0_to_1(text):
    with pytest.raises(StreamlogError, match="from 0 to 1"):
        TopicConfig.from_overrides({"min.cleanable.dirty.ratio": text})


@pytest.mark.parametrize(
    "setting", ["cleanup.policy=compact", "cleanup.policy=compact,delete", "merge.batches=true"]
)
def test_the_cleaner_is_refused_by_name_until_the_version_is_raised(metadata, setting):
    settings = dict([setting.split("=")])
    metadata.create({})
    for change in (lambda: metadata.create(settings, "new"), lambda: metadata.alter(settings)):
        with pytest.raises(StreamlogError, match=f"{setting} need cluster version 9") as refused:
            change()
        assert refused.value.reason is Reason.INVALID_CONFIG
    metadata.do(RaiseClusterVersion())
    assert metadata.alter(settings).overrides() == settings


def test_values_declared_at_an_earlier_version_are_in_force_once_the_topic_is_compacted(metadata):
    huge = str(2**63 - 1)
    declared = {MIN_COMPACTION_LAG: "5000", MAX_COMPACTION_LAG: huge, "delete.retention.ms": huge}
    declared["min.cleanable.dirty.ratio"] = "1e-2"
    assert metadata.create({f"kafka.{k}": v for k, v in declared.items()}) == TopicConfig()
    metadata.do(RaiseClusterVersion())
    assert metadata.alter(COMPACT) == TopicConfig(
        cleanup_policy="compact",
        min_compaction_lag_ms=5_000,
        max_compaction_lag_ms=UNLIMITED,
        delete_retention_ms=100 * YEAR_MS,
        min_cleanable_dirty_ratio=0.01,
    )
    assert metadata.alter({MIN_COMPACTION_LAG: "7"}).min_compaction_lag_ms == 7
    assert metadata.alter({f"kafka.{MIN_COMPACTION_LAG}": "8"}).min_compaction_lag_ms == 8
    assert metadata.alter({}, (f"kafka.{MIN_COMPACTION_LAG}",)).min_compaction_lag_ms == 0


def test_lags_that_contradict_each_other_block_only_compaction_and_their_own_changes(metadata):
    metadata.create({f"kafka.{MIN_COMPACTION_LAG}": "9", f"kafka.{MAX_COMPACTION_LAG}": "5"})
    metadata.do(RaiseClusterVersion())
    assert metadata.alter({"retention.ms": "1d"}).min_compaction_lag_ms == 9
    for settings in (COMPACT, {MAX_COMPACTION_LAG: "8"}):
        with pytest.raises(
            StreamlogError,
            match=f"{MAX_COMPACTION_LAG} = .* at least {MIN_COMPACTION_LAG}, which is 9",
        ):
            metadata.alter(settings)
    assert metadata.alter(COMPACT | {MAX_COMPACTION_LAG: "9"}).is_compacted


def test_a_release_without_compaction_never_learns_of_a_compacted_topic(metadata, monkeypatch):
    """It would ignore the policy, and delete the topic's records by their age."""
    metadata.register(VERSION_WITH_COMPACTION - 1)
    with pytest.raises(StreamlogError, match="not known to all nodes"):
        metadata.do(RaiseClusterVersion(VERSION_WITH_COMPACTION))
    metadata.register(VERSION_WITH_COMPACTION)
    metadata.do(RaiseClusterVersion())
    metadata.create(COMPACT)

    release_with(monkeypatch, VERSION_WITH_COMPACTION - 1)
    with pytest.raises(StreamlogError, match="start the release that the other nodes run"):
        metadata.register(VERSION_WITH_COMPACTION - 1)
    *_, raised, _created = metadata.log
    with pytest.raises(UnreadableMetadata, match="the cluster has version 9"):
        MACHINE.decode(raised)
    with pytest.raises(UnreadableMetadata, match="the cluster has version 9"):
        MACHINE.restore(MACHINE.snapshot(metadata.state))
