"""Checks of the exchanges, queues, bindings and connections of AMQP clients."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from streamlog.model.messaging.entities import is_dead_letter_queue
from streamlog.model.messaging.mqtt_topics import filter_of_pattern, to_amqp_wildcards
from streamlog.model.text import format_count, format_duration, format_size
from streamlog.tools.doctor.checks.queues import UNATTENDED_MS
from streamlog.tools.doctor.facts import ClusterFacts
from streamlog.tools.doctor.finding import Symptom, command, join_first_names

if TYPE_CHECKING:
    from streamlog.client import Exchange, MessagingBinding, MessagingQueue

HELD_BYTES_MIN: Final = 64 << 20
"""The disk space that a queue's finished messages must take before the doctor warns about them.

They stay on the disk while an older message of the queue is unfinished.
"""
PUBLISH_BLOCKED_WARNING_MS: Final = 5_000
CATALOG_PERCENT_MAX: Final = 80


def queue_without_host(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the broker queues that no node is running.

    This includes the internal queues behind delayed exchanges and behind bindings from topics.
    """
    labels_by_cause: dict[str, list[str]] = {}
    for label, cause, _ in _objects_with_problem(cluster_facts, "no_host"):
        labels_by_cause.setdefault(cause, []).append(label)
    for cause, labels in labels_by_cause.items():
        yield Symptom(
            f"{join_first_names(labels)}: {cause}",
            "A queue moves within seconds after a node has failed. If this lasts, remove the cause,"
            " and check that the partitions of __queues and __messaging have leaders.",
        )


def messages_without_consumers(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the queues with old messages and no consumers, unless they have a TTL or an expiry."""
    for queue, age_ms in _queues_with_old_messages(cluster_facts):
        expiry_arguments = queue.arguments.keys() & {"x-message-ttl", "x-expires"}
        if not queue.ready or queue.consumers or queue.unacknowledged or expiry_arguments:
            continue
        if is_dead_letter_queue(queue.name):
            yield Symptom(
                f"{_queue_or_exchange_label('queue', queue)} has {format_count(queue.ready, 'dead letter')}, the oldest"
                f" from {format_duration(age_ms)} ago",
                "Receive them with a Service Bus client to see why they failed. If nobody needs"
                " them, purge the queue. Do not delete it, because its entity needs it.",
                command("messaging queue purge", queue.name, vhost=queue.vhost),
            )
        else:
            yield Symptom(
                f"{_queue_or_exchange_label('queue', queue)} has no consumers, and {format_count(queue.ready, 'message')}"
                f" ready, the oldest from {format_duration(age_ms)} ago",
                "Start its consumers. If nobody needs the queue any more, delete it.",
                command("messaging queue delete", queue.name, vhost=queue.vhost),
            )


def old_message_holds_disk(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the queues in which one old message keeps many finished messages on disk."""
    leaders_by_topic = {
        replica.topic: replica for replica in cluster_facts.replicas if replica.role == "leader"
    }
    for queue, age_ms in _queues_with_old_messages(cluster_facts):
        if queue.ready is None or (leader := leaders_by_topic.get(queue.topic)) is None:
            continue
        stored_count = max(1, leader.committed_end_offset - leader.start_offset)
        finished_count = stored_count - queue.ready - (queue.unacknowledged or 0)
        held_bytes = leader.size_bytes * finished_count // stored_count
        if 2 * finished_count > stored_count and held_bytes >= HELD_BYTES_MIN:
            yield Symptom(
                f"{_queue_or_exchange_label('queue', queue)} has a message from {format_duration(age_ms)} ago, which keeps"
                f" {format_count(finished_count, 'finished message')} (about {format_size(held_bytes)}) on disk",
                "Find the consumer that does not acknowledge it, and run streamlog messaging"
                " connection close ID. A message that is requeued forever, or whose priority is too"
                " low to get a turn, has the same effect.",
                command("messaging queue describe", queue.name, vhost=queue.vhost),
            )


def exchange_missing(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the dead-letter exchanges and alternate exchanges that do not exist."""
    for label, explanation, _ in _objects_with_problem(cluster_facts, "missing_exchange"):
        yield Symptom(
            f"{label}: {explanation}",
            "Start the application that declares the exchange, or run streamlog messaging exchange"
            " create EXCHANGE --vhost VHOST --type TYPE. Use the type that your applications declare,"
            " because their declarations fail otherwise. Then bind a queue to it.",
        )


def exchange_leads_nowhere(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the dead-letter exchanges and alternate exchanges that have no destination."""
    for label, explanation, _ in _objects_with_problem(cluster_facts, "dead_end"):
        yield Symptom(
            f"{label}: {explanation}",
            "Create a queue for these messages if there is none. Unless they use the default exchange,"
            " also run streamlog messaging binding create EXCHANGE --vhost VHOST --to-queue QUEUE"
            " --key KEY.",
        )


def bound_topic_missing(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the bindings whose topic was deleted."""
    for binding in cluster_facts.messaging.topic_bindings:
        if explanation := binding.problems.get("missing_topic"):
            topic = binding.source if binding.source_kind == "topic" else binding.destination
            yield Symptom(
                f"{_binding_label(binding)}: {explanation}",
                "Create the topic again, or delete the binding.",
                command("topic create", topic),
            )


def binding_key_mistaken(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find binding keys and record keys that use MQTT's `/` or NATS's `>` in place of AMQP's syntax."""
    for binding in cluster_facts.messaging.topic_bindings:
        if not (explanation := binding.problems.get("mistaken_key")):
            continue
        problem = f"{_binding_label(binding)}: {explanation}"
        if binding.source_kind == "topic":
            yield Symptom(
                problem,
                "Make the producers write keys with dots. This warning ends within 15 minutes.",
            )
        else:
            binding_options = {"to_topic": binding.destination, "vhost": binding.vhost}
            intended_filter = filter_of_pattern(to_amqp_wildcards(binding.key))
            yield Symptom(
                problem,
                f"Delete the binding with the command below. Then run {command('mqtt bind', intended_filter, **binding_options)}",
                command("mqtt unbind", filter_of_pattern(binding.key), **binding_options),
            )


def owner_lacks_permission(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the bindings and dead-letter exchanges that their owners may no longer use."""
    for label, explanation, _ in _objects_with_problem(cluster_facts, "owner_denied"):
        yield Symptom(
            f"{label}: {explanation}",
            "Grant the permission again, or repeat the declaration as a user who has it. That user"
            " becomes the owner.",
        )


def messages_not_forwarded(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find dead letters, delayed messages and topic records that cannot be forwarded to their queues."""
    for label, explanation, _ in _objects_with_problem(cluster_facts, "not_forwarded"):
        yield Symptom(
            f"{label}: {explanation}",
            "Remove the cause, for example by consuming from a full queue. Forwarding then"
            " continues by itself.",
        )


def subscriber_behind(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the STOMP and JMS subscriptions whose backlog has reached half of its memory limit."""
    for queue in cluster_facts.messaging.queues:
        if explanation := queue.problems.get("subscriber_behind"):
            yield Symptom(
                f"{_queue_or_exchange_label('queue', queue)}: {explanation}",
                "Find its connection with the command, and make that client acknowledge faster. A"
                " durable subscription keeps its backlog on disk instead.",
                command("messaging queue describe", queue.name, vhost=queue.vhost),
            )


def connections_blocked(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the connections whose current publish has waited for several seconds."""
    names_by_cause: dict[str, list[str]] = {}
    for connection in cluster_facts.messaging.connections:
        if connection.blocked_reason and connection.blocked_ms >= PUBLISH_BLOCKED_WARNING_MS:
            names_by_cause.setdefault(connection.blocked_reason, []).append(
                connection.name or connection.address
            )
    for cause, names in names_by_cause.items():
        yield Symptom(
            f"{format_count(len(names), 'connection')} ({join_first_names(names)}) cannot publish: {cause}",
            "Raise the user's quota, or fix the problems of disks and nodes in this report.",
            command("messaging connection list"),
        )


def messaging_near_limit(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Report that the cluster is close to its limit on exchanges, queues and bindings."""
    if (usage := cluster_facts.messaging.usage) is None:
        return
    for used_count, limit, resource_name in (
        (
            usage.entries,
            usage.entries_max,
            "entries for exchanges, queues, bindings and MQTT filters",
        ),
        (usage.stored_queues, usage.stored_queues_max, "stored queues"),
    ):
        if 100 * used_count >= CATALOG_PERCENT_MAX * limit:
            yield Symptom(
                f"the cluster uses {used_count:,} of its {limit:,} {resource_name}",
                "Find the virtual host that has the most, and delete what is unused. Applications"
                " should make their temporary queues exclusive, or give them x-expires.",
                command("messaging vhost list"),
            )


def _queues_with_old_messages(cluster_facts: ClusterFacts) -> list[tuple[MessagingQueue, int]]:
    """Return the broker queues that have an old message, each with that age in ms, oldest first."""
    ages_ms_by_name = {
        native_queue.name: native_queue.oldest_age_ms
        for native_queue in cluster_facts.queues
        if native_queue.oldest_age_ms >= UNATTENDED_MS
    }
    queues_with_ages = [
        (queue, ages_ms_by_name[queue.topic])
        for queue in cluster_facts.messaging.queues
        if queue.topic in ages_ms_by_name
    ]
    return sorted(queues_with_ages, key=lambda queue_and_age: -queue_and_age[1])


def _objects_with_problem(
    cluster_facts: ClusterFacts, problem_kind: str
) -> list[tuple[str, str, Exchange | MessagingQueue | MessagingBinding]]:
    """Return the queues, exchanges and bindings that report this kind of problem.

    Each comes as (its name for messages, the problem's explanation, its description).
    """
    labelled_entities: list[tuple[str, Exchange | MessagingQueue | MessagingBinding]] = [
        *(
            (_queue_or_exchange_label("queue", queue), queue)
            for queue in cluster_facts.messaging.queues
            if queue.problems
        ),
        *(
            (_queue_or_exchange_label("exchange", exchange), exchange)
            for exchange in cluster_facts.messaging.exchanges
            if exchange.problems
        ),
        *((_binding_label(binding), binding) for binding in cluster_facts.messaging.topic_bindings),
    ]
    return [
        (label, entity.problems[problem_kind], entity)
        for label, entity in labelled_entities
        if problem_kind in entity.problems
    ]


def _queue_or_exchange_label(kind: str, entity: Exchange | MessagingQueue) -> str:
    return f"{kind} {entity.name!r} in the virtual host {entity.vhost!r}"


def _binding_label(binding: MessagingBinding) -> str:
    return (
        f"the binding from {binding.source_kind} {binding.source!r} to {binding.destination_kind}"
        f" {binding.destination!r} in the virtual host {binding.vhost!r}"
    )
