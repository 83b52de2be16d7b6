"""Decides what is wrong with a cluster, by a table of checks that are pure functions of `ClusterFacts`.

- `nodes`, `hosts`, `partitions` and `security` check the nodes, their replicas and their certificates.
- `compaction`, `tiers`, `transactions`, `schemas` and `restores` check those features of topics.
- `groups` and `queues` check consumer groups and native queues.
- `messaging` checks exchanges, their queues and connections, and `mqtt` checks MQTT's sessions.
- `gaps` reports what the doctor could not inspect.

To add a check, write its function in this package, and add a row to `CHECKS` and to the table in
docs/reference/doctor.md. Each command that it prints, also inside a sentence, needs a test that runs
the command and asserts its effect. Mark that test with `@proves("check_name", "group reset")` from
tests/support/doctor_commands.py. A command without such a test fails the test suite.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final

from streamlog.tools.doctor.checks import (
    compaction,
    gaps,
    groups,
    hosts,
    messaging,
    mqtt,
    nodes,
    partitions,
    queues,
    restores,
    schemas,
    security,
    tiers,
    transactions,
)
from streamlog.tools.doctor.facts import ClusterFacts
from streamlog.tools.doctor.finding import Finding, Severity, Symptom

FINDINGS_PER_CHECK_MAX: Final = 5
"""The most findings listed per check. One extra finding counts the omitted ones."""


@dataclass(frozen=True, slots=True)
class Check:
    """One of the doctor's checks: a function that finds a problem, with its severity and impact.

    Each check has a row in the table in docs/reference/doctor.md.
    """

    severity: Severity
    find: Callable[[ClusterFacts], Iterable[Symptom]]
    """The function that inspects the cluster's facts, and yields each problem that it finds, worst first."""
    impact: str

    @property
    def name(self) -> str:
        """The name of the check's function. It must not change, because scripts match on it."""
        return self.find.__name__


_CRITICAL, _WARNING, _NOTICE = Severity

# fmt: off
CHECKS: Final = (
    Check(_CRITICAL, gaps.cluster_unreachable,
          "Clients that use these addresses can neither write nor read."),
    Check(_CRITICAL, gaps.login_refused,
          "Nothing was checked, and clients with these credentials are refused."),
    Check(_CRITICAL, nodes.no_majority,
          "Topics, users and nodes cannot be changed, and a node that starts cannot join."),
    Check(_CRITICAL, partitions.partitions_without_leader,
          "Clients can neither write to these partitions nor read from them."),
    Check(_CRITICAL, nodes.disk_full,
          "Producers get DISK_FULL, and replicas on this node fall behind."),
    Check(_CRITICAL, partitions.data_damaged,
          "The node does not serve these records until it has a copy from another replica."),
    Check(_CRITICAL, compaction.compaction_blocks_readers,
          "Consumers that are behind, or that start at the beginning, have to wait."),
    Check(_CRITICAL, transactions.transaction_lost,
          "It never times out. Committed readers of its partitions and groups wait until it is ended."),
    Check(_CRITICAL, security.certificate_expired,
          "New connections to the node fail, including connections from other nodes."),
    Check(_WARNING, nodes.node_down,
          "Its partitions have one replica fewer. Another failure may make them unavailable."),
    Check(_WARNING, nodes.node_silent,
          "Clients on this network may not reach the partitions that it leads."),
    Check(_WARNING, nodes.node_problem,
          "The node is running, but some of its functions are impaired."),
    Check(_WARNING, partitions.replicas_lost,
          "Lost replicas neither vote nor acknowledge writes. Another failure may make their"
          " partitions unavailable."),
    Check(_WARNING, partitions.under_replicated,
          "These partitions survive fewer failures than their replication factor promises."),
    Check(_WARNING, hosts.replicas_share_host,
          "If that host fails, these partitions may become unavailable or lose records."),
    Check(_WARNING, hosts.controllers_share_host,
          "If one host fails, the metadata may lose its majority."),
    Check(_WARNING, tiers.object_store_failing,
          "Readers of old records and erasures wait, and the disks fill up. Producers and readers of"
          " recent records are not affected."),
    Check(_WARNING, tiers.object_store_slow,
          "Old records are read slowly, and the disks hold more than the local retention."),
    Check(_WARNING, nodes.disk_low,
          "When the disk is full, the node refuses new records."),
    Check(_WARNING, nodes.clock_wrong,
          "The node stops deleting records by age and ordering compactions, so its disk fills up."),
    Check(_WARNING, transactions.transaction_holds_readers,
          "Consumer groups and queues get no later records of these partitions, and compaction and"
          " erasures wait."),
    Check(_WARNING, compaction.cleaner_failing,
          "The replica keeps growing, erasures do not finish, and it may have to refuse readers."),
    Check(_WARNING, compaction.cleaner_behind,
          "The replica keeps growing, erasures do not finish, and it may have to refuse readers."),
    Check(_WARNING, compaction.compaction_postponed,
          "All replicas of the partition keep growing."),
    Check(_WARNING, transactions.aborted_transactions_near_limit,
          "At the limit, no transaction can begin in the partition."),
    Check(_WARNING, security.certificate_refused,
          "The node keeps using its previous certificate, and may be unable to restart."),
    Check(_WARNING, security.certificate_expiring,
          "Once the certificate has expired, new connections to the node fail."),
    Check(_WARNING, restores.restore_unfinished,
          "The topic may lack records, refuses producers, and is left out of backups."),
    Check(_WARNING, schemas.subject_missing,
          "The topic refuses every record whose value is not null or, if the subject is for keys,"
          " whose key is not null."),
    Check(_WARNING, groups.group_missed_records,
          "The consumer group will never receive these records."),
    Check(_WARNING, groups.group_near_retention,
          "If the group falls further behind, retention deletes records before it has read them."),
    Check(_WARNING, groups.group_stuck,
          "The later records of the partition are not being processed."),
    Check(_WARNING, groups.group_without_members,
          "No consumer is processing these records, and the topic may remove them meanwhile."),
    Check(_WARNING, groups.group_problem,
          "Some records that the group subscribes to are not being processed."),
    Check(_WARNING, queues.queue_problem,
          "Some of its messages are not delivered, or cannot become dead letters."),
    Check(_WARNING, queues.queue_near_retention,
          "At 100%, retention deletes messages that were never delivered."),
    Check(_WARNING, queues.queue_paused,
          "Workers receive no messages."),
    Check(_WARNING, queues.queue_without_workers,
          "No worker is processing its messages."),
    Check(_WARNING, queues.subscription_held,
          "Its queue does not get the topic's messages, and the topic keeps them for only a day."),
    Check(_WARNING, queues.dead_letters,
          "These messages were not processed, and the queue does not retry them automatically."),
    Check(_WARNING, messaging.queue_without_host,
          "Publishers and consumers of these queues have to wait."),
    Check(_WARNING, messaging.exchange_missing,
          "The messages that should go to that exchange are dropped."),
    Check(_WARNING, messaging.exchange_leads_nowhere,
          "The messages that go to that exchange are dropped."),
    Check(_WARNING, messaging.bound_topic_missing,
          "Messages for the topic are refused, and none come from it."),
    Check(_WARNING, messaging.binding_key_mistaken,
          "Messages do not reach the topic or the subscribers that they were meant for."),
    Check(_WARNING, messaging.owner_lacks_permission,
          "Messages for a topic are refused, and records and dead letters wait."),
    Check(_WARNING, messaging.messages_not_forwarded,
          "These messages, and those behind them, do not reach their queues."),
    Check(_WARNING, messaging.subscriber_behind,
          "At the limit, the subscription is cancelled, and its waiting messages are dropped."),
    Check(_WARNING, messaging.connections_blocked,
          "The node does not read these connections, so their acknowledgements wait too."),
    Check(_WARNING, messaging.messages_without_consumers,
          "Nobody is processing these messages, and they stay on disk."),
    Check(_WARNING, messaging.old_message_holds_disk,
          "A queue frees disk space only up to its oldest message, so its topic keeps growing."),
    Check(_WARNING, messaging.messaging_near_limit,
          "At the limit, clients cannot declare anything new."),
    Check(_WARNING, mqtt.mqtt_sessions_full,
          "A full session stops the publishers of its topics, or misses their messages."),
    Check(_WARNING, mqtt.mqtt_not_forwarded,
          "These messages take up memory, and do not reach their topic or queue."),
    Check(_WARNING, mqtt.mqtt_near_limit,
          "At the limit, the cluster cannot keep further sessions and messages for MQTT clients."),
    Check(_WARNING, gaps.not_permitted,
          "This report may be missing problems in the parts that were not checked."),
    Check(_WARNING, gaps.not_checked,
          "This report may be missing problems in the parts that were not checked."),
    Check(_NOTICE, partitions.single_replica,
          "A partition is unavailable while its node is down. If that disk fails, its records are lost."),
    Check(_NOTICE, nodes.few_controllers,
          "While one controller is down, topics, users and nodes cannot be changed."),
    Check(_NOTICE, nodes.node_out_of_service,
          "The other nodes do its share of the work, and new topics avoid it."),
    Check(_NOTICE, nodes.version_not_raised,
          "Features that need the newer cluster version stay disabled."),
    Check(_NOTICE, queues.queue_without_owner,
          "Revoking a permission does not stop it from reading its topics or storing dead letters."),
    Check(_NOTICE, security.cluster_open,
          "This is safe only if you trust everyone on the network."),
)
"""All checks, worst first. Within one severity, causes come before their effects."""
# fmt: on


def run_checks(cluster_facts: ClusterFacts) -> list[Finding]:
    """Run all of the doctor's checks on the data collected from a cluster, and return the findings.

    The findings are in the order of CHECKS, which is worst first.
    """
    findings = []
    for check in CHECKS:
        symptoms = list(check.find(cluster_facts))
        if len(symptoms) > FINDINGS_PER_CHECK_MAX + 1:
            overflow_text = f"and {len(symptoms) - FINDINGS_PER_CHECK_MAX} more of this kind"
            remedy = "Fix the problems above, and run the doctor again."
            symptoms[FINDINGS_PER_CHECK_MAX:] = [Symptom(overflow_text, remedy)]
        findings += [
            Finding(check.severity, check.name, problem, check.impact, remedy, command)
            for problem, remedy, command in symptoms
        ]
    return findings
