"""This module defines the users of a secured simulation, with the permissions that each needs."""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import Final

from jepsen_like.access.policy import ANONYMOUS, Credential, with_key, with_password
from jepsen_like.sim.options import TRANSACTION_TOPICS, SimOptions
from streamlog.model.access.entries import AccessEntry, Acl, Operation, ResourceType

RIGHTS: Final = {
    "creator": ("CREATE TOPIC events",),
    "writer": ("WRITE TOPIC events",),
    "reader": ("READ TOPIC events",),
    "prober": ("WRITE TOPIC events", "ALTER_CONFIGS TOPIC events"),
    "appender": ("CREATE TOPIC contended", "WRITE TOPIC contended", "READ TOPIC contended"),
    "member": ("READ TOPIC ev*", "READ GROUP group*"),
    "operator": ("READ TOPIC events", "ALTER TOPIC events", "ALL GROUP group*", "ALL GROUP aside"),
}
WITH_QUEUES: Final = {**RIGHTS, "worker": ("ALL TOPIC jobs*", "ALL GROUP jobs.work")}
WITH_MESSAGING: Final = {
    **RIGHTS,
    "messenger": ("ALL TOPIC mq*", "ALL GROUP mq*", "ALL EXCHANGE default*"),
}
WITH_COMPACTION: Final = {**RIGHTS, "keeper": ("ALL TOPIC table",)}
WITH_TRANSACTIONS: Final = {
    **RIGHTS,
    "keeper": (
        *(f"ALL TOPIC {topic}" for topic in TRANSACTION_TOPICS),
        "READ GROUP copiers*",
        "WRITE TRANSACTIONAL_ID writer*",
        "WRITE TRANSACTIONAL_ID pipeline*",
        "WRITE TRANSACTIONAL_ID copiers*",
    ),
}


def entries(options: SimOptions) -> Iterator[AccessEntry]:
    """Yield each user's password, API key and ACLs."""
    users = WITH_QUEUES if options.queues else WITH_COMPACTION if options.compaction else RIGHTS
    users = WITH_MESSAGING if options.messaging or options.mqtt or options.protocols else users
    for user, rights in (WITH_TRANSACTIONS if options.transactions else users).items():
        yield with_password(user)[0]
        yield with_key(user)[0]
        for operation, kind, name in map(str.split, rights):
            resource = ResourceType[kind], name.rstrip("*"), name.endswith("*")
            yield Acl(f"User:{user}", Operation[operation], *resource)


def credential_of(options: SimOptions, user: str) -> Credential:
    """Return the user's password or API key, as the seed decides, or ANONYMOUS if unsecured."""
    if not options.closed:
        return ANONYMOUS
    by_key = random.Random(f"{options.seed}/login {user}").random() < 0.4
    return with_key(user)[1] if by_key else with_password(user)[1]
