"""Plans the change of one queue, and finds out whether it can lose messages."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from functools import partial

from streamlog.client import Admin, Binding
from streamlog.client.queues.admin import validate_queue
from streamlog.model.redaction import REDACTED
from streamlog.model.settings.queue import QUEUE_SETTINGS
from streamlog.model.text import similar_names
from streamlog.queues.core.definition import DEAD_LETTER_TOPIC, HOLD_RETENTION
from streamlog.tools.cluster_file.changes import (
    FieldChange,
    LayoutChange,
    PlanStep,
    as_json,
    setting_differences,
)
from streamlog.tools.cluster_file.layout import QueueLayout, TopicLayout, redacted_label
from streamlog.tools.cluster_file.writing import binding_fields


def implied_topics(name: str, queue: QueueLayout) -> dict[str, TopicLayout]:
    """Return the topics that `streamlog queue create` would create together with this queue."""
    usual = {
        name: TopicLayout(line=queue.line),
        f"{name}.dlq": TopicLayout(1, settings={"retention.ms": "-1"}, line=queue.line),
    }
    return {topic: usual[topic] for topic in queue.topics if topic in usual}


def queue_step(
    admin: Admin,
    name: str,
    present: QueueLayout | None,
    wanted: QueueLayout,
    topics: Collection[str],
) -> PlanStep | None:
    """Return the plan step that creates or alters a queue to match the file, or None if it matches.

    `topics` are the topics that will exist when the step runs.
    """
    old_labels = present.labels if present else {}
    labels = _keep_redacted_labels(wanted.labels, old_labels)
    new_labels = {key: text for key, text in labels.items() if old_labels.get(key) != text}
    is_rebound = present is None or set(present.bindings) != set(wanted.bindings)
    differences = []
    if is_rebound:
        before, after = (q and list(map(binding_fields, q.bindings)) for q in (present, wanted))
        differences.append(FieldChange("bindings", before, after, as_json))
    old_settings = present.settings if present else None
    differences += setting_differences(QUEUE_SETTINGS, old_settings, wanted.settings)
    differences += _label_differences(old_labels, labels)
    if not differences:
        return None

    settings = {DEAD_LETTER_TOPIC: "", **wanted.settings}
    validate = partial(validate_queue, admin, name, wanted.bindings, settings)
    obstacle = _why_change_is_impossible(wanted, new_labels, topics)
    if present is None:
        create = partial(
            admin.create_queue,
            name,
            bindings=wanted.bindings,
            settings=settings,
            labels=labels,
            from_end=wanted.from_end,
        )
        change = LayoutChange("create", "queue", name, wanted.line, differences, obstacle=obstacle)
        return PlanStep([change], create, validate)
    alter = partial(
        admin.alter_queue,
        name,
        bindings=wanted.bindings if is_rebound else (),
        settings=wanted.settings,
        reset=sorted(present.settings.keys() - wanted.settings.keys()),
        labels=new_labels,
        remove_labels=sorted(old_labels.keys() - labels.keys()),
        from_end=wanted.from_end,
    )
    resumes = "paused" in present.settings and "paused" not in wanted.settings
    warnings = ["the queue is paused now, and will deliver messages again"] if resumes else []
    losses = list(_possible_message_losses(present, wanted))
    change = LayoutChange(
        "alter", "queue", name, wanted.line, differences, losses, warnings, obstacle
    )
    return PlanStep([change], alter, validate)


def _keep_redacted_labels(wanted: Mapping[str, str], present: Mapping[str, str]) -> dict[str, str]:
    """Return the file's labels, but keep the cluster's label where only redaction makes them differ."""
    labels = dict(wanted)
    for label in wanted.items():
        if (hidden := redacted_label(*label)) in present.items():
            del labels[label[0]]
            labels.update([hidden])
    for label in present.items():
        if (hidden := redacted_label(*label)) in wanted.items():
            labels.pop(hidden[0], None)
            labels.update([label])
    return labels


def _label_differences(
    before: Mapping[str, str], after: Mapping[str, str]
) -> Iterator[FieldChange]:
    for key in sorted({*before, *after}):
        if before.get(key) != after.get(key):
            old, new = (
                redacted_label(key, s[key])[1] if key in s else None for s in (before, after)
            )
            yield FieldChange(f"labels.{redacted_label(key, '')[0]}", old, new, as_json)


def _why_change_is_impossible(
    queue: QueueLayout, new_labels: Mapping[str, str], topics: Collection[str]
) -> str:
    """Return why the queue cannot be created or altered, or "" if it can."""
    for name in queue.topics:
        if name not in topics:
            guess = (
                f" (did you mean {near[0]!r}?)" if (near := similar_names(name, [*topics])) else ""
            )
            return f"its topic {name!r} is neither in the file nor in the cluster{guess}"
    for key, text in new_labels.items():
        if REDACTED in key + text:
            return f"its label {key!r} contains {REDACTED}, so the file must give the real value"
    return ""


def _possible_message_losses(before: QueueLayout, after: QueueLayout) -> Iterator[str]:
    """Yield the ways in which the new definition drops messages that the old one kept."""
    bound = {each.topic for each in after.bindings}
    for topic in sorted({each.topic for each in before.bindings if each not in after.bindings}):
        if topic not in bound:
            yield f"the queue's messages from topic {topic} will be dropped"
        elif Binding(topic) not in after.bindings:
            yield f"unread records of topic {topic} will be skipped unless they pass the new filter"
    turned_off = before.settings.keys() - after.settings.keys()
    if HOLD_RETENTION in turned_off:
        yield "retention may delete messages that the queue has not finished"
    if "dead.letter.expired" in turned_off:
        yield "expired messages will be skipped instead of becoming dead letters"
