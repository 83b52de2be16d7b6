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
    default_topics = {
        name: TopicLayout(line=queue.line),
        f"{name}.dlq": TopicLayout(1, settings={"retention.ms": "-1"}, line=queue.line),
    }
    return {topic: default_topics[topic] for topic in queue.topics if topic in default_topics}


def queue_step(
    admin: Admin,
    name: str,
    current_queue: QueueLayout | None,
    desired_queue: QueueLayout,
    topics: Collection[str],
) -> PlanStep | None:
    """Return the plan step that creates or alters a queue to match the file, or None if it matches.

    `topics` are the topics that will exist when the step runs.
    """
    old_labels = current_queue.labels if current_queue else {}
    labels = _keep_redacted_labels(desired_queue.labels, old_labels)
    new_labels = {key: text for key, text in labels.items() if old_labels.get(key) != text}
    has_new_bindings = current_queue is None or set(current_queue.bindings) != set(
        desired_queue.bindings
    )
    differences = []
    if has_new_bindings:
        old_bindings, new_bindings = (
            queue and list(map(binding_fields, queue.bindings))
            for queue in (current_queue, desired_queue)
        )
        differences.append(FieldChange("bindings", old_bindings, new_bindings, as_json))
    old_settings = current_queue.settings if current_queue else None
    differences += setting_differences(QUEUE_SETTINGS, old_settings, desired_queue.settings)
    differences += _label_differences(old_labels, labels)
    if not differences:
        return None

    settings = {DEAD_LETTER_TOPIC: "", **desired_queue.settings}
    validate = partial(validate_queue, admin, name, desired_queue.bindings, settings)
    obstacle = _why_change_is_impossible(desired_queue, new_labels, topics)
    if current_queue is None:
        create = partial(
            admin.create_queue,
            name,
            bindings=desired_queue.bindings,
            settings=settings,
            labels=labels,
            from_end=desired_queue.from_end,
        )
        change = LayoutChange(
            "create", "queue", name, desired_queue.line, differences, obstacle=obstacle
        )
        return PlanStep([change], create, validate)
    alter = partial(
        admin.alter_queue,
        name,
        bindings=desired_queue.bindings if has_new_bindings else (),
        settings=desired_queue.settings,
        reset=sorted(current_queue.settings.keys() - desired_queue.settings.keys()),
        labels=new_labels,
        remove_labels=sorted(old_labels.keys() - labels.keys()),
        from_end=desired_queue.from_end,
    )
    is_resuming = "paused" in current_queue.settings and "paused" not in desired_queue.settings
    warnings = ["the queue is paused now, and will deliver messages again"] if is_resuming else []
    losses = list(_possible_message_losses(current_queue, desired_queue))
    change = LayoutChange(
        "alter", "queue", name, desired_queue.line, differences, losses, warnings, obstacle
    )
    return PlanStep([change], alter, validate)


def _keep_redacted_labels(
    desired_labels: Mapping[str, str], current_labels: Mapping[str, str]
) -> dict[str, str]:
    """Return the file's labels, but keep the cluster's label where only redaction makes them differ."""
    labels = dict(desired_labels)
    for label in desired_labels.items():
        if (masked_label := redacted_label(*label)) in current_labels.items():
            del labels[label[0]]
            labels.update([masked_label])
    for label in current_labels.items():
        if (masked_label := redacted_label(*label)) in desired_labels.items():
            labels.pop(masked_label[0], None)
            labels.update([label])
    return labels


def _label_differences(
    old_labels: Mapping[str, str], new_labels: Mapping[str, str]
) -> Iterator[FieldChange]:
    for key in sorted({*old_labels, *new_labels}):
        if old_labels.get(key) != new_labels.get(key):
            old_value, new_value = (
                redacted_label(key, labels[key])[1] if key in labels else None
                for labels in (old_labels, new_labels)
            )
            yield FieldChange(f"labels.{redacted_label(key, '')[0]}", old_value, new_value, as_json)


def _why_change_is_impossible(
    queue: QueueLayout, new_labels: Mapping[str, str], topics: Collection[str]
) -> str:
    """Return why the queue cannot be created or altered, or "" if it can."""
    for name in queue.topics:
        if name not in topics:
            hint = (
                f" (did you mean {suggestions[0]!r}?)"
                if (suggestions := similar_names(name, [*topics]))
                else ""
            )
            return f"its topic {name!r} is neither in the file nor in the cluster{hint}"
    for key, text in new_labels.items():
        if REDACTED in key + text:
            return f"its label {key!r} contains {REDACTED}, so the file must give the real value"
    return ""


def _possible_message_losses(
    current_queue: QueueLayout, desired_queue: QueueLayout
) -> Iterator[str]:
    """Yield the ways in which the new definition drops messages that the old one kept."""
    bound_topics = {binding.topic for binding in desired_queue.bindings}
    for topic in sorted(
        {
            binding.topic
            for binding in current_queue.bindings
            if binding not in desired_queue.bindings
        }
    ):
        if topic not in bound_topics:
            yield f"the queue's messages from topic {topic} will be dropped"
        elif Binding(topic) not in desired_queue.bindings:
            yield f"unread records of topic {topic} will be skipped unless they pass the new filter"
    removed_settings = current_queue.settings.keys() - desired_queue.settings.keys()
    if HOLD_RETENTION in removed_settings:
        yield "retention may delete messages that the queue has not finished"
    if "dead.letter.expired" in removed_settings:
        yield "expired messages will be skipped instead of becoming dead letters"
