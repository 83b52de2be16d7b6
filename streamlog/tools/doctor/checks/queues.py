"""Checks of queues."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from streamlog.model.access.entries import USER_PREFIX
from streamlog.model.messaging.names import STORED_PREFIX
from streamlog.model.settings.queue import TOPIC_DELETED_LABEL
from streamlog.model.text import format_count, format_duration
from streamlog.tools.doctor.checks.transactions import lagging_reader_advice
from streamlog.tools.doctor.facts import DEAD_LETTERS_MAX, ClusterFacts
from streamlog.tools.doctor.finding import Symptom, command, join_first_names
from streamlog.tools.doctor.subscriptions import SUBSCRIPTION_STALLED_MS

if TYPE_CHECKING:
    from streamlog.client import QueueDescription

UNATTENDED_MS: Final = 300_000
"""How long a message must be ready, with no worker asking for it, before the doctor warns."""
RETENTION_PERCENT_MAX: Final = 50
"""The percentage of its topic's retention that a queue's oldest message may use up without a warning."""


def queue_problem(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the queues whose coordinator reports a problem."""
    for queue in cluster_facts.queues:
        if queue.problems:
            yield Symptom(
                f"queue {queue.name}: {queue.problems[0]}",
                "Remove the cause, and the queue continues by itself. If its owner lacks a permission,"
                " grant it, or run streamlog queue alter with --take-ownership as a user who has it.",
                command("queue describe", queue.name),
            )


def queue_near_retention(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the queues whose oldest message has used up more than half of its topic's retention."""
    for queue in sorted(cluster_facts.queues, key=lambda queue: -queue.retention_used_percent):
        if queue.retention_used_percent > RETENTION_PERCENT_MAX and not queue.holds_retention:
            count_prefix = "up to " if queue.backlog_is_upper_bound else ""
            has_work = queue.ready or queue.leased or queue.delayed
            bound_topics = [] if has_work else [binding.topic for binding in queue.bindings]
            deletion_remark = f"; it has had {format_count(queue.totals.deleted, 'message')} deleted before their delivery"
            yield Symptom(
                f"queue {queue.name} has a backlog of {count_prefix}{format_count(queue.backlog, 'message')}, and the"
                f" oldest has used up {queue.retention_used_percent}% of its topic's retention"
                + (deletion_remark if queue.totals.deleted else ""),
                lagging_reader_advice(cluster_facts, bound_topics, "Start more workers.")
                + " Until the workers have caught up, set hold.retention if the disks"
                " have room, so that retention does not delete the queue's messages.",
                command("queue alter", queue.name, set="hold.retention=true"),
            )


def queue_without_owner(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the queues that have no owner, and so escape permission checks, in a cluster with logins."""
    for queue in (
        _user_queues(cluster_facts) if cluster_facts.principal.startswith(USER_PREFIX) else ()
    ):
        if not queue.owner:
            yield Symptom(
                f"queue {queue.name} has no owner",
                "Log in as the user of the application that the queue belongs to, and take ownership.",
                command("queue alter --take-ownership", queue.name),
            )


def queue_paused(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the queues that are paused by their setting or by their circuit breaker."""
    for queue in cluster_facts.queues:
        if queue.paused and TOPIC_DELETED_LABEL in queue.labels:
            yield Symptom(
                f"the Pub/Sub subscription {queue.name} is paused, because its topic was deleted",
                "Delete the subscription. To read a new topic of that name, create it again.",
                command("queue delete", queue.name),
            )
        elif queue.paused:
            yield Symptom(
                f"queue {queue.name} is paused {queue.paused}",
                f"When its workers can process messages again, resume the queue. {_waiting_risk_text(queue)}",
                command("queue alter", queue.name, unset="paused"),
            )


def queue_without_workers(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the queues whose messages have waited long while no worker processes or asks for any."""
    for queue in sorted(_user_queues(cluster_facts), key=lambda queue: -queue.oldest_age_ms):
        has_workers = queue.leased or queue.delayed or queue.waiting_receivers
        if (
            queue.ready
            and not (has_workers or queue.paused)
            and queue.oldest_age_ms >= UNATTENDED_MS
        ):
            count_prefix = "up to " if queue.ready_is_upper_bound else ""
            yield Symptom(
                f"queue {queue.name} has no workers, and {count_prefix}{format_count(queue.ready, 'message')} ready,"
                f" the oldest from {format_duration(queue.oldest_age_ms)} ago",
                f"Start its workers. {_waiting_risk_text(queue)} If nobody needs the queue any more, delete it.",
                command("queue delete", queue.name),
            )


def _user_queues(cluster_facts: ClusterFacts) -> list[QueueDescription]:
    """Return the queues that users created, without the internal ones behind AMQP and other brokers.

    The internal queues have no owners or workers.
    """
    return [
        queue
        for queue in cluster_facts.queues
        if not queue.name.startswith(STORED_PREFIX)
        or queue.owner
        or queue.settings.get("dead.letter.topic")
    ]


def _waiting_risk_text(queue: QueueDescription) -> str:
    """Return a sentence on the risk of a waiting queue: its topics grow, or its messages expire."""
    if queue.holds_retention:
        return (
            "Until then its topics grow, because hold.retention keeps retention and compaction from"
            " removing its messages."
        )
    return "Until then, retention or compaction may remove the waiting messages."


def subscription_held(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the SNS subscriptions that have not delivered a message for several minutes."""
    for topic, stalled_subscriptions in cluster_facts.held_subscriptions.items():
        for subscription in stalled_subscriptions:
            yield Symptom(
                f"the subscription of the SQS queue {subscription.queue} to {topic} is more than"
                f" {format_duration(SUBSCRIPTION_STALLED_MS)} behind",
                "Check that an SQS gateway is running. Then call GetSubscriptionAttributes with the"
                f" SubscriptionArn {subscription.arn}. Its attribute DeliveryProblem says what to fix.",
            )


def dead_letters(facts: ClusterFacts) -> Iterator[Symptom]:
    """Find dead letters that were neither redriven nor purged, or are in an SQS dead-letter queue."""
    for name, dead_letter_count in sorted(
        facts.dead_letters.items(), key=lambda name_and_count: -name_and_count[1]
    ):
        if dead_letter_count:
            count_prefix = "at least " if dead_letter_count >= DEAD_LETTERS_MAX else ""
            yield Symptom(
                f"queue {name} has {count_prefix}{format_count(dead_letter_count, 'dead letter')}",
                f"See why they failed ({command('queue dlq list', name)}), fix the cause, and"
                " redrive them. To discard them instead, use streamlog queue dlq purge.",
                command("queue dlq redrive", name),
            )
    for dead_letter_queue in {
        sqs_queue.name: sqs_queue for sqs_queue in facts.sqs_dead_letters.values()
    }.values():
        if dead_letter_queue.messages:
            source_queue_names = (
                source_name
                for source_name, sqs_queue in facts.sqs_dead_letters.items()
                if sqs_queue.name == dead_letter_queue.name
            )
            yield Symptom(
                f"queue {dead_letter_queue.name}, the SQS dead-letter queue of {join_first_names(source_queue_names)}, holds"
                f" {format_count(dead_letter_queue.messages, 'message')}",
                f"Look at the messages and fix the cause of their failure. {dead_letter_queue.advice}"
                " To discard them, call PurgeQueue.",
                command("queue receive", dead_letter_queue.name, number=10),
            )
