"""Translates RabbitMQ's users, and its permissions, which are regular expressions, into ACLs.

An ACL matches a name or a prefix. Where a pattern needs more than that, the user gets less than it
had, and the report says so.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from streamlog.model.access.checks import check_entry
from streamlog.model.access.entries import (
    USER_PREFIX,
    AccessEntry,
    Acl,
    Operation,
    ResourceType,
    User,
)
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.names import exchange_resource, stored_name
from streamlog.tools.rabbitmq_import.definitions import DefinitionItem, Definitions
from streamlog.tools.rabbitmq_import.plan import RabbitImportPlan, RabbitImportStep

ALTERNATIVES_MAX: Final = 200
OPERATIONS_BY_PERMISSION: Final = {
    "configure": (Operation.CREATE, Operation.DELETE),
    "write": (Operation.WRITE,),
    "read": (Operation.READ,),
}
_DEFAULT_EXCHANGE: Final = "amq.default"
_REGEX_GROUP: Final = re.compile(r"\((?:\?:)?(?![?*])([^()]*)\)(?![*+?{])")
_LITERAL_OR_PREFIX: Final = re.compile(r"(\^*)((?:[^\\^$*+?{}()]|\\[^a-zA-Z0-9])*?)(\.\*)?(\$*)")
NO_LOGIN_REMARK: Final = (
    "RabbitMQ's password hashes cannot be converted, so new users cannot log in yet. Give each its"
    " password with 'streamlog user password USER --prompt'."
)
_GUEST_REMARK: Final = (
    "RabbitMQ's default user is left out. An unsecured cluster accepts it anyway."
)
_TAGS_REMARK: Final = (
    "Tags are left out. Grant ALTER on the cluster to administrators, and DESCRIBE for monitoring."
)
_INVALID_NAME_REMARK: Final = (
    "These users or permissions are left out, because a name is not allowed."
)
PARTIAL_PERMISSION_REMARK: Final = (
    "ACLs match only names and prefixes, so these permissions are imported in part or not at all."
    " Grant what is missing with 'streamlog acl allow'."
)
_ANY_QUEUE_REMARK: Final = (
    "These users may publish to the default exchange. They get WRITE on all queues of the virtual"
    " host, which also lets them bind those queues."
)
ROUTING_KEYS_REMARK: Final = (
    "ACLs cannot match routing keys with regular expressions, so these topic permissions become"
    " denials for the whole exchange. To allow all keys instead, remove the denial with"
    " 'streamlog acl delete'."
)
_UNRESTRICTABLE_REMARK: Final = (
    "These users get no permissions, because one of their topic permissions cannot become a denial."
)


class NameOrPrefix(NamedTuple):
    """An exact name or a name prefix, which are the two kinds of pattern that an ACL supports."""

    name: str
    prefixed: bool

    def covers(self, name: str) -> bool:
        """Return whether this name or prefix matches `name`."""
        return name.startswith(self.name) if self.prefixed else name == self.name


MATCH_ALL: Final = NameOrPrefix("", True)


def translate_pattern(
    pattern: str, *, may_be_empty: bool = False
) -> tuple[list[NameOrPrefix], bool]:
    """Translate a regular expression from RabbitMQ's permissions into exact names and prefixes.

    Also return whether they cover everything that the expression matches. RabbitMQ searches for a
    pattern anywhere in a name, and treats the empty pattern as `^$`. Set `may_be_empty` for routing
    keys, which can be empty, unlike the names of queues and exchanges.
    """
    alternatives = _expand_alternatives(pattern or "^$")
    names_and_prefixes = list[NameOrPrefix]()
    is_fully_translated = bool(alternatives)
    for alternative in alternatives:
        if alternative.lstrip("^").rstrip("$") == ".+" and not may_be_empty:
            return [MATCH_ALL], True
        if (regex_match := _LITERAL_OR_PREFIX.fullmatch(alternative)) is None:
            is_fully_translated = False
            continue
        start_anchor, literal, wildcard, end_anchor = regex_match.groups()
        name_or_prefix = NameOrPrefix(
            re.sub(r"\\(.)", r"\1", literal), bool(wildcard or not end_anchor)
        )
        if name_or_prefix == MATCH_ALL:
            return [name_or_prefix], True
        is_fully_translated &= bool(start_anchor) and "." not in literal.replace(r"\.", "")
        names_and_prefixes += [name_or_prefix] * bool(literal)
    return list(dict.fromkeys(names_and_prefixes)), is_fully_translated


def _expand_alternatives(pattern: str) -> list[str]:
    """Expand a regular expression such as `a(b|c)` to ["ab", "ac"], or return [] if it is too complex."""
    if re.search(r"\[|\\[()|\\Q]|\\$", pattern):
        return []
    patterns_to_expand = [f"({pattern})"]
    alternatives = list[str]()
    for partial_pattern in patterns_to_expand:
        if len(patterns_to_expand) > ALTERNATIVES_MAX:
            return []
        if group_match := _REGEX_GROUP.search(partial_pattern):
            patterns_to_expand += [
                partial_pattern[: group_match.start()]
                + branch
                + partial_pattern[group_match.end() :]
                for branch in group_match[1].split("|")
            ]
        else:
            alternatives.append(partial_pattern)
    return alternatives


def add_access_steps(definitions: Definitions, plan: RabbitImportPlan) -> None:
    """Add the users and their ACLs to the plan."""
    users = {permission["user"]: DefinitionItem() for permission in definitions["permissions"]}
    users |= {user["name"]: user for user in definitions["users"]}
    if users.pop("guest", None) is not None:
        plan.add_remark(_GUEST_REMARK, "user 'guest'")
    users = {
        name: user for name, user in users.items() if _add_step_if_valid(plan, "user", User(name))
    }
    for name, user in users.items():
        plan.add_remark(NO_LOGIN_REMARK, f"user {name!r}")
        if tags := user.get("tags"):
            tags_text = ", ".join(map(str, tags)) if isinstance(tags, list) else tags
            plan.add_remark(_TAGS_REMARK, f"user {name!r}: {tags_text}")
    # Denials come first, so that an interrupted import has not granted too much.
    for section, translate in (
        ("topic_permissions", _denying_acls),
        ("permissions", granting_acls),
    ):
        acls = [
            acl
            for permission in definitions[section]
            if permission["user"] in users
            for acl in translate(permission, plan)
        ]
        for acl in dict.fromkeys(acls):
            if not _add_step_if_valid(plan, "ACL", acl) and acl.deny:
                users.pop(name := acl.principal.removeprefix(USER_PREFIX), None)
                plan.add_remark(_UNRESTRICTABLE_REMARK, f"user {name!r}")


def _add_step_if_valid(plan: RabbitImportPlan, kind: str, entry: AccessEntry) -> bool:
    try:
        check_entry(entry)
    except StreamlogError as error:
        plan.add_remark(_INVALID_NAME_REMARK, f"{entry}: {error.message}")
        return False
    plan.steps.append(RabbitImportStep(kind, str(entry), entry=entry))
    return True


def granting_acls(permission: DefinitionItem, plan: RabbitImportPlan) -> Iterator[Acl]:
    """Yield the ACLs for a user's permission in a virtual host, and add any remarks to the plan."""
    user = permission["user"]
    vhost = permission["vhost"]
    label = f"user {user!r} in {vhost!r}"
    vhost_prefix = stored_name(vhost, "")
    for field, operations in OPERATIONS_BY_PERMISSION.items():
        names_and_prefixes, is_fully_translated = translate_pattern(permission[field])
        resources = []
        for name, is_prefix in names_and_prefixes:
            if name != _DEFAULT_EXCHANGE:
                resources.append((ResourceType.EXCHANGE, exchange_resource(vhost, name), is_prefix))
                if is_prefix and stored_name(vhost, name) != vhost_prefix + name:
                    is_fully_translated = (
                        False  # The topics of such queues do not have this prefix.
                    )
                else:
                    resources.append((ResourceType.TOPIC, stored_name(vhost, name), is_prefix))
        if field == "write" and any(
            name_or_prefix.name and name_or_prefix.covers(_DEFAULT_EXCHANGE)
            for name_or_prefix in names_and_prefixes
        ):
            resources.append((ResourceType.TOPIC, vhost_prefix, True))
            plan.add_remark(_ANY_QUEUE_REMARK, label)
        if not is_fully_translated:
            granted_names = (
                ", ".join(name + "*" * is_prefix for _, name, is_prefix in resources) or "nothing"
            )
            plan.add_remark(
                PARTIAL_PERMISSION_REMARK,
                f"{label}: {field} {permission[field]} grants {granted_names}",
            )
        yield from (
            Acl(USER_PREFIX + user, operation, *resource)
            for resource in resources
            for operation in operations
        )


def _denying_acls(permission: DefinitionItem, plan: RabbitImportPlan) -> Iterator[Acl]:
    user = permission["user"]
    name = exchange_resource(permission["vhost"], permission["exchange"])
    for field in ("write", "read") if permission["exchange"] else ():  # "" is no topic exchange.
        if translate_pattern(permission[field], may_be_empty=True)[0] != [MATCH_ALL]:
            plan.add_remark(
                ROUTING_KEYS_REMARK, f"user {user!r} on {name!r}: {field} {permission[field]}"
            )
            yield Acl(
                USER_PREFIX + user,
                OPERATIONS_BY_PERMISSION[field][0],
                ResourceType.EXCHANGE,
                name,
                deny=True,
            )
