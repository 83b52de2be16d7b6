"""Decides what is wrong with a cluster, by a table of checks that are pure functions of `Facts`.

To add a check, write its function in this package, and add a row to `CHECKS` and to the table in
docs/operators/doctor.md. Each command that it prints, also inside a sentence, needs a test that runs
the command and asserts its effect. Mark that test with `@proves("check_name", "group reset")` from
tests/support/doctor_commands.py. A command without such a test fails the test suite.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final

from streamlog.tools.doctor.checks import gaps, groups, nodes, partitions, queues, security
from streamlog.tools.doctor.facts import Facts
from streamlog.tools.doctor.finding import Finding, Severity, Symptom

FINDINGS_PER_CHECK_MAX: Final = 5
"""One more says how many were left out."""


@dataclass(frozen=True, slots=True)
class Check:
    """A row of the table in docs/operators/doctor.md."""

    severity: Severity
    find: Callable[[Facts], Iterable[Symptom]]
    """Yields the worst first."""
    impact: str

    @property
    def name(self) -> str:
        """That of its function. It is stable: scripts match it."""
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
          "They can be neither written nor read."),
    Check(_CRITICAL, nodes.disk_full,
          "Producers get DISK_FULL, and replicas on this node fall behind."),
    Check(_CRITICAL, partitions.data_damaged,
          "The node does not serve these records until it has a copy from another replica."),
    Check(_CRITICAL, security.certificate_expired,
          "New connections to the node fail, those of other nodes too."),
    Check(_WARNING, nodes.node_down,
          "Its partitions have one replica less; another failure may stop them."),
    Check(_WARNING, nodes.node_silent,
          "Clients on this network may not reach the partitions that it leads."),
    Check(_WARNING, nodes.node_problem,
          "The node does only part of its work."),
    Check(_WARNING, partitions.replicas_lost,
          "They neither vote nor acknowledge; another failure may stop their partitions."),
    Check(_WARNING, partitions.under_replicated,
          "They survive fewer failures than their replication factor promises."),
    Check(_WARNING, nodes.disk_low,
          "When it is full, the node refuses records."),
    Check(_WARNING, nodes.clock_wrong,
          "The node deletes nothing by age, so its disk fills."),
    Check(_WARNING, security.certificate_expiring,
          "Once it has expired, new connections to the node fail."),
    Check(_WARNING, groups.group_missed_records,
          "The group will never see them."),
    Check(_WARNING, groups.group_near_retention,
          "If it falls further behind, records are deleted before it has read them."),
    Check(_WARNING, groups.group_stuck,
          "All later records of the partition wait."),
    Check(_WARNING, groups.group_without_members,
          "Nobody handles these records, and retention will delete them."),
    Check(_WARNING, groups.group_problem,
          "Records that the group subscribes to are not handled."),
    Check(_WARNING, queues.queue_problem,
          "Some of its messages are not delivered, or cannot become dead letters."),
    Check(_WARNING, queues.queue_near_retention,
          "From 100% on, retention deletes messages that were never delivered."),
    Check(_WARNING, queues.queue_paused,
          "Workers get nothing, and retention may delete messages that wait."),
    Check(_WARNING, queues.queue_without_workers,
          "Nobody handles its messages, and retention will delete them."),
    Check(_WARNING, queues.subscription_held,
          "Its queue does not get the topic's messages, and the topic keeps them for only a day."),
    Check(_WARNING, queues.dead_letters,
          "Their work was not done, and is not tried again by itself."),
    Check(_WARNING, gaps.not_permitted,
          "Something may be wrong there without a finding."),
    Check(_WARNING, gaps.not_checked,
          "Something may be wrong there without a finding."),
    Check(_NOTICE, partitions.single_replica,
          "While its node is down it is unavailable, and with that disk its records are lost."),
    Check(_NOTICE, nodes.few_controllers,
          "While one controller is down, topics, users and nodes cannot be changed."),
    Check(_NOTICE, nodes.node_out_of_service,
          "The other nodes do its share of the work, and new topics get no replicas on it."),
    Check(_NOTICE, nodes.version_not_raised,
          "What the new release brought stays switched off."),
    Check(_NOTICE, queues.queue_without_owner,
          "It keeps reading its topics and storing dead letters, whoever loses a permission."),
    Check(_NOTICE, security.cluster_open,
          "That is safe only where you trust everybody on the network."),
)
"""Worst first; of one severity, causes before their effects."""
# fmt: on


def judge(facts: Facts) -> list[Finding]:
    """The findings in the order of CHECKS."""
    findings = []
    for check in CHECKS:
        symptoms = list(check.find(facts))
        if len(symptoms) > FINDINGS_PER_CHECK_MAX + 1:
            more = f"and {len(symptoms) - FINDINGS_PER_CHECK_MAX} more of this kind"
            symptoms[FINDINGS_PER_CHECK_MAX:] = [Symptom(more, "Mend those above, and look again.")]
        findings += [
            Finding(check.severity, check.name, problem, check.impact, remedy, command)
            for problem, remedy, command in symptoms
        ]
    return findings
