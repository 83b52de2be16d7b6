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
    admin: Admin, name: str, present: TopicLayout | None, wanted: TopicLayout
) -> Iterator[PlanStep]:
    """Yield the steps that create the topic, or that make it match its definition."""
    if present is None:
        yield _creation_step(admin, name, wanted)
        return
    alter = partial(LayoutChange, "alter", "topic", name, wanted.line)
    if differences := setting_differences(TOPIC_SETTINGS, present.settings, wanted.settings):
        keys = [each.name for each in differences]
        config = {key: wanted.settings[key] for key in keys if key in wanted.settings}
        unset = [key for key in keys if key not in config]
        before, after = (TopicConfig.from_stored(each.settings) for each in (present, wanted))
        change = alter(
            differences,
            list(_possible_record_losses(before, after)),
            _missing_unit_warnings(differences),
        )
        yield _step_with_dry_run(
            change, partial(admin.alter_topic, name, config=config, unset=unset)
        )
    if (replicas := wanted.replication_factor) not in (0, present.replication_factor):
        warning = "the records are copied to the new replicas in the background"
        if replicas < present.replication_factor:
            warning = "replicas are removed, so fewer copies protect the records"
        difference = FieldChange("replication_factor", present.replication_factor, replicas)
        change = alter([difference], warnings=[warning])
        yield _step_with_dry_run(change, partial(admin.set_replication_factor, name, replicas))
    if (count := wanted.partitions) not in (0, present.partitions):
        differences = [FieldChange("partitions", present.partitions, count)]
        if count > present.partitions:
            warning = "keys will map to other partitions, and partitions cannot be removed again"
            change = alter(differences, warnings=[warning])
        else:
            why = f"partitions is {count}, but it has {present.partitions}, and none can be removed"
            change = alter(differences, obstacle=why)
        yield _step_with_dry_run(change, partial(admin.add_partitions, name, count))


def _creation_step(admin: Admin, name: str, topic: TopicLayout) -> PlanStep:
    numbers = {"partitions": topic.partitions, "replication_factor": topic.replication_factor}
    fields = [FieldChange(key, None, number) for key, number in numbers.items() if number]
    fields += setting_differences(TOPIC_SETTINGS, None, topic.settings)
    create = partial(
        admin.create_topic,
        name,
        partitions=topic.partitions,
        replication_factor=topic.replication_factor,
        config=topic.settings,
    )
    warnings = _missing_unit_warnings(fields)
    if name.endswith(".dlq") and "retention.ms" not in topic.settings:
        age = format_quantity(TopicConfig().retention_ms, "ms")
        warnings.append(f"dead letters expire after {age}; retention.ms: unlimited keeps them")
    change = LayoutChange("create", "topic", name, topic.line, fields, warnings=warnings)
    return _step_with_dry_run(change, create)


def _step_with_dry_run(change: LayoutChange, call: Callable[..., Awaitable[object]]) -> PlanStep:
    return PlanStep([change], call, partial(call, validate_only=True))


def _possible_record_losses(before: TopicConfig, after: TopicConfig) -> Iterator[str]:
    """Yield the ways in which the new settings remove records that the old ones kept."""
    if _is_lower_limit(age_ms := after.effective_retention_ms, before.effective_retention_ms):
        yield f"records older than {format_quantity(age_ms, 'ms')} will be deleted"
    if _is_lower_limit(size := after.effective_retention_bytes, before.effective_retention_bytes):
        yield f"records beyond {format_quantity(size, 'bytes')} per partition will be deleted"
    if after.is_compacted and not before.is_compacted:
        yield "compaction will keep only the latest record of each key"
    elif after.is_compacted:
        if after.min_compaction_lag_ms < before.min_compaction_lag_ms:
            yield "compaction will remove the earlier records of a key sooner"
        if after.delete_retention_ms < before.delete_retention_ms:
            yield "compaction will remove tombstones sooner"


def _is_lower_limit(limit: int, other: int) -> bool:
    return limit != UNLIMITED and (other == UNLIMITED or limit < other)


def _missing_unit_warnings(differences: Sequence[FieldChange]) -> list[str]:
    """Return a warning for each retention limit that is so small that its unit was probably forgotten."""
    examples = {"retention.ms": "d", "retention.bytes": "GiB"}
    return [
        f"records will be deleted almost at once; did you mean {each.after}{examples[each.name]}?"
        for each in differences
        if each.name in examples and 0 < each.after < 1_000
    ]
