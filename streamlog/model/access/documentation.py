"""Renders `docs/reference/permissions.md` from the table of rules.

python -m streamlog.model.access.documentation > docs/reference/permissions.md
"""

from __future__ import annotations

import sys

from streamlog.model.access.rules import DELEGATIONS, KAFKA_RULES, RULES, Right, Usage

_HEAD = """# Who may call what

Generated from `streamlog/model/access/rules.py`, the table that nodes check by; a test fails when it is
stale. [The security model](../explanation/security-model.md) says how rights are granted. Nodes may call everything.

- **Needs**: without one of these the call is refused. The field of the request names the resource.
- **For each entry**: an entry without this right is refused alone, or left out of the answer.
- **Quota**: what counts besides `calls_per_second`. Changes are written to the audit log.

An API of Kafka that does the work of a native method, as CreateTopics that of CreateTopic, is also under
that method's rule.
"""
_DELEGATIONS = """## Work on a user's behalf

This work continues after the call that asked for it has ended. The owner's permissions are checked
each time that it is done. While the owner lacks one, the work is held, or a move task fails. That drops no message.
Whoever creates or alters a queue needs all the permissions that the queue uses afterwards.

| work | whose permissions | needs |
|---|---|---|"""


def render() -> str:
    """The page."""
    lines = [_HEAD]
    for service, rules in {**RULES, "Kafka": KAFKA_RULES}.items():
        lines += [f"## {service}", "", "| method | for | needs | for each entry | quota |"]
        lines.append("|---|---|---|---|---|")
        for method, rule in rules.items():
            needs = ", ".join(map(_text, rule.needs))
            each = _text(rule.each) if rule.each else ""
            quota = "" if rule.usage is Usage.CALL else f"`{rule.usage.value}`"
            lines.append(f"| {method} | {rule.callers.value} | {needs} | {each} | {quota} |")
        lines.append("")
    lines.append(_DELEGATIONS)
    for work, each_one in DELEGATIONS.items():
        lines.append(f"| {work} | {each_one.owner} | {', '.join(map(_text, each_one.needs))} |")
    return "\n".join([*lines, ""])


def _text(right: Right) -> str:
    field = f" ({right.field})" if right.field else ""
    return f"{right.resource_type.name.lower()} {right.operation.name}{field}"


if __name__ == "__main__":
    sys.stdout.write(render())
