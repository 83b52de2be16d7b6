"""Renders `docs/reference/permissions.md` from the table of rules."""

from __future__ import annotations

from streamlog.model.access.rules import (
    DELEGATIONS,
    KAFKA_RULES,
    MESSAGING_PERMISSIONS,
    RULES,
    QuotaKind,
    RequiredPermission,
)

_HEAD = """# Permissions
<!-- This page is generated from streamlog/model/access/rules.py. -->

This page lists the permissions that each gRPC method and each Kafka API needs in a secured cluster.
[Manage users and ACLs](../operators/users-and-acls.md) shows how to grant them, and
[the security model](../explanation/security-model.md) explains how they are checked.

A permission is an operation on a type of resource, such as READ on a topic. The resource type *group* covers both consumer groups
and queues, so a queue named `jobs` uses the ACLs of the group `jobs`.
A permission on *subject* without a field is needed on all subjects (`*`). Whoever may ALTER the cluster has every permission on subjects, transactional ids and exchanges that no ACL denies.

| column | meaning |
|---|---|
| callers | Who may call the method: *anybody*, even without a login; *users* who have logged in; or only *nodes*, which present a node's certificate. Nodes may call every method. |
| needs | The caller needs all these permissions, or the whole call is refused. The request field in parentheses names the resource. |
| for each entry | The node checks this permission for each topic, group, subject or transactional id separately. It refuses only that entry, or leaves it out of the response. |
| quota | Every call counts toward the quota `calls_per_second`, and also toward the quota named here. Calls that count as changes are written to the audit log. |

A Produce request that has a transactional id also needs WRITE on that id.

A Kafka API that does the work of a native method also needs that method's permissions, even if its own row is empty.
For example, Kafka's CreateTopics needs the permissions of CreateTopic.
"""
_MESSAGING = """## Exchanges and their queues

These permissions apply to AMQP, MQTT, STOMP, Redis, NATS and Service Bus clients, and to MessagingService in addition to its own rows. Every change counts toward
`changes_per_second`, and is written to the audit log.

A queue in a virtual host has the ACLs of the topic `mq.VHOST.QUEUE`, and an exchange is named `VHOST/EXCHANGE`.
Consuming and purging *take from* a queue. Publishing *sends to* an exchange, except that the default exchange sends to the queue itself.
A binding, a dead-letter exchange and an alternate exchange each take from their source and send to their destination.
A temporary queue needs no ACL. The queue of a STOMP or JMS subscription needs one only to be created, and only if it is durable or shared.

| to do this | a user needs |
|---|---|"""
_DELEGATIONS = """## Work on a user's behalf

This work continues after the call that asked for it has ended. The cluster checks the owner's permissions each time it does the work.
While the owner lacks a permission, the work waits, except that a move task fails. No message is lost in either case.

To create or alter a queue, a user needs all the permissions that the queue will use.

| work | whose permissions | needs |
|---|---|---|"""


def render() -> str:
    """Return the page as Markdown."""
    lines = [_HEAD]
    for service, rules in {**RULES, "Kafka": KAFKA_RULES}.items():
        lines += [f"## {service}", "", "| method | callers | needs | for each entry | quota |"]
        lines.append("|---|---|---|---|---|")
        for method, rule in rules.items():
            needs = ", ".join(map(_text, rule.permissions))
            each = _text(rule.per_entry_permission) if rule.per_entry_permission else ""
            quota = "" if rule.quota_kind is QuotaKind.CALL else f"`{rule.quota_kind.value}`"
            lines.append(f"| {method} | {rule.callers.value} | {needs} | {each} | {quota} |")
        lines.append("")
    uses = [f"| {use} | {_text(right)} |" for use, right in MESSAGING_PERMISSIONS.items()]
    lines += [_MESSAGING, *uses, "", _DELEGATIONS]
    for work, each_one in DELEGATIONS.items():
        lines.append(
            f"| {work} | {each_one.owner} | {', '.join(map(_text, each_one.permissions))} |"
        )
    return "\n".join([*lines, ""])


def _text(right: RequiredPermission) -> str:
    field = f" ({right.field})" if right.field else ""
    return f"{right.operation.name} on {right.resource_type.name.lower()}{field}"
