"""The limits of consumer groups. A request that exceeds one gets an error that names it."""

from __future__ import annotations

from typing import Final

GROUPS_MAX: Final = 10_000
"""The most groups per coordinator, that is, per partition of `__consumer_offsets`."""
STAGED_OFFSETS_MAX: Final = 20_000
"""The most offsets of one group that open transactions may have staged."""
COMMITTED_OFFSETS_MAX: Final = 500_000
"""The most committed offsets of all groups of one coordinator."""
MEMBERS_PER_GROUP_MAX: Final = 1_000
PROTOCOLS_PER_MEMBER_MAX: Final = 16
CLASSIC_BYTES_PER_GROUP_MAX: Final = 8 << 20
"""The most bytes of member metadata and assignments in one classic group."""
CLASSIC_BYTES_MAX: Final = 32 << 20
"""The most bytes of member metadata and assignments in all classic groups of one coordinator."""
TOPICS_PER_SUBSCRIPTION_MAX: Final = 1_000
TOPICS_PER_GROUP_MAX: Final = 5_000
PATTERNS_PER_GROUP_MAX: Final = 16
"""The most distinct patterns among the members of a group."""
PARTITIONS_PER_GROUP_MAX: Final = 20_000
"""The most partitions in all topics that the members of a group subscribe to."""
PARTITIONS_PER_REQUEST_MAX: Final = 20_000
"""The most partitions in one commit, reset or deletion."""
METADATA_BYTES_MAX: Final = 4_096
"""The most bytes of UTF-8 metadata that are stored with one committed offset."""
METADATA_BYTES_PER_REQUEST_MAX: Final = 262_144
"""The most bytes of metadata for all offsets of one commit."""
POSITION_MAX: Final = 2**63 - 1
NAME_CHARACTERS_MAX: Final = 249
"""The maximum length of a group name or an instance id."""
MEMBER_ID_CHARACTERS_MAX: Final = 64
CLIENT_CHARACTERS_MAX: Final = 255
"""The maximum length of a client id or a client host."""
SESSION_TIMEOUT_MS_MIN: Final = 1_000
SESSION_TIMEOUT_MS_MAX: Final = 1_800_000
REBALANCE_TIMEOUT_MS_MIN: Final = 1_000
REBALANCE_TIMEOUT_MS_MAX: Final = 3_600_000
RECENT_REBALANCES_MAX: Final = 16
"""The number of recent rebalances whose causes a group keeps."""
DETAIL_CHARACTERS_MAX: Final = 200
"""The maximum length of the text that is stored with a rebalance's cause."""
PATTERN_CHARACTERS_MAX: Final = 256
PATTERN_NESTING_MAX: Final = 32
"""The maximum depth of nested parentheses in a pattern."""
PATTERN_STATES_MAX: Final = 2_000
"""The most states in a pattern's automaton, after repetitions are expanded."""
PATTERN_CACHE_MAX: Final = 1_000
"""The most sets of automaton states that a compiled topic pattern caches before it clears its cache."""


def available_to_user(limit: int, total_usage: int, user_usage: int) -> int:
    """Return how much more of a limited resource, such as groups or offsets, one user may take.

    `total_usage` is what all users of the coordinator hold together, and `user_usage` is this user's
    part. Users who hold little may exceed `limit`, by using a reserve of a quarter of it. This is the
    rule of the node's other shared limits (docs/explanation/sharing.md). It is repeated here because
    this package imports no other.
    """
    return max(0, limit - total_usage, (limit + limit // 4 - total_usage - user_usage) // 2)


def describe_user_share(user: str, user_usage: int) -> str:
    """Return text to append to a "limit reached" error, which says how much the user holds.

    It is empty for a caller without a login.
    """
    if not user:
        return ""
    return f" (the groups of {user} hold {user_usage}, and the reserve is kept for users who hold less)"
