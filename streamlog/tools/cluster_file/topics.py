"""Plans the changes of one topic, and finds those that can lose records."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial

from streamlog.client import Admin
from streamlog.model.settings.quantity import format_quantity
from streamlog.model.settings.topic import TOPIC_SETTINGS, UNLIMITED, TopicConfig
from streamlog.tools.cluster_file.changes import (
    FieldChange,
    LayoutChange,
    PlanStep,
    setting_differences,
)
from streamlog.tools.cluster_file.layout import TopicLayout


def topic_steps(
    admin: Admin, name: str, current_topic: TopicLayout | None, desired_topic: TopicLayout
) -> Iterator[PlanStep]:
    """Yield the steps that create the topic, or that make it match its definition."""
    if current_topic is None:
        yield _creation_step(admin, name, desired_topic)
        return
    make_alteration = partial(LayoutChange, "alter", "topic", name, desired_topic.line)
    if differences := setting_differences(
        TOPIC_SETTINGS, current_topic.settings, desired_topic.settings
    ):
        keys = [difference.name for difference in differences]
        config = {key: desired_topic.settings[key] for key in keys if key in desired_topic.settings}
        keys_to_unset = [key for key in keys if key not in config]
        old_config, new_config = (
            TopicConfig.from_stored(topic.settings) for topic in (current_topic, desired_topic)
        )
        change = make_alteration(
            differences,
            list(_possible_record_losses(old_config, new_config)),
            _missing_unit_warnings(differences),
        )
        yield _step_with_dry_run(
            change, partial(admin.alter_topic, name, config=config, unset=keys_to_unset)
        )
    if (replica_count := desired_topic.replication_factor) not in (
        0,
        current_topic.replication_factor,
    ):
        warning = "the records are copied to the new replicas in the background"
        if replica_count < current_topic.replication_factor:
            warning = "replicas are removed, so fewer copies protect the records"
        difference = FieldChange(
            "replication_factor", current_topic.replication_factor, replica_count
        )
        change = make_alteration([difference], warnings=[warning])
        yield _step_with_dry_run(change, partial(admin.set_replication_factor, name, replica_count))
    if (partition_count := desired_topic.partitions) not in (0, current_topic.partitions):
        differences = [FieldChange("partitions", current_topic.partitions, partition_count)]
        if partition_count > current_topic.partitions:
            warning = "keys will map to other partitions, and partitions cannot be removed again"
            change = make_alteration(differences, warnings=[warning])
        else:
            obstacle = f"partitions is {partition_count}, but it has {current_topic.partitions}, and none can be removed"
            change = make_alteration(differences, obstacle=obstacle)
        yield _step_with_dry_run(change, partial(admin.add_partitions, name, partition_count))


def _creation_step(admin: Admin, name: str, topic: TopicLayout) -> PlanStep:
    counts_by_field = {
        "partitions": topic.partitions,
        "replication_factor": topic.replication_factor,
    }
    field_changes = [
        FieldChange(key, None, number) for key, number in counts_by_field.items() if number
    ]
    field_changes += setting_differences(TOPIC_SETTINGS, None, topic.settings)
    create = partial(
        admin.create_topic,
        name,
        partitions=topic.partitions,
        replication_factor=topic.replication_factor,
        config=topic.settings,
    )
    warnings = _missing_unit_warnings(field_changes)
    if name.endswith(".dlq") and "retention.ms" not in topic.settings:
        retention_text = format_quantity(TopicConfig().retention_ms, "ms")
        warnings.append(
            f"dead letters expire after {retention_text}; retention.ms: unlimited keeps them"
        )
    change = LayoutChange("create", "topic", name, topic.line, field_changes, warnings=warnings)
    return _step_with_dry_run(change, create)


def _step_with_dry_run(
    change: LayoutChange, admin_call: Callable[..., Awaitable[object]]
) -> PlanStep:
    return PlanStep([change], admin_call, partial(admin_call, validate_only=True))


def _possible_record_losses(old_config: TopicConfig, new_config: TopicConfig) -> Iterator[str]:
    """Yield the ways in which the new settings remove records that the old ones kept."""
    if _is_lower_limit(
        age_ms := new_config.effective_retention_ms, old_config.effective_retention_ms
    ):
        yield f"records older than {format_quantity(age_ms, 'ms')} will be deleted"
    if _is_lower_limit(
        size_bytes := new_config.effective_retention_bytes, old_config.effective_retention_bytes
    ):
        yield f"records beyond {format_quantity(size_bytes, 'bytes')} per partition will be deleted"
    if new_config.is_compacted and not old_config.is_compacted:
        yield "compaction will keep only the latest record of each key"
    elif new_config.is_compacted:
        if new_config.min_compaction_lag_ms < old_config.min_compaction_lag_ms:
            yield "compaction will remove the earlier records of a key sooner"
        if new_config.delete_retention_ms < old_config.delete_retention_ms:
            yield "compaction will remove tombstones sooner"


def _is_lower_limit(limit: int, other_limit: int) -> bool:
    return limit != UNLIMITED and (other_limit == UNLIMITED or limit < other_limit)


def _missing_unit_warnings(differences: Sequence[FieldChange]) -> list[str]:
    """Return a warning for each retention limit that is so small that its unit was probably forgotten."""
    example_units = {"retention.ms": "d", "retention.bytes": "GiB"}
    return [
        f"records will be deleted almost at once; did you mean {change.after}{example_units[change.name]}?"
        for change in differences
        if change.name in example_units and 0 < change.after < 1_000
    ]
