"""Finds the SNS subscriptions that have stopped delivering.

The SQS gateway stores subscriptions in labels (see `streamlog.gateways.sqs.subscription_labels`).
The doctor reads the few labels that it needs by itself, without importing the gateway.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from streamlog.client import Admin

SNS_PREFIX: Final = "sns."
SUBSCRIPTION_STALLED_MS: Final = 300_000
"""A subscription counts as stalled if a message of this age has not been delivered."""
_PROTOCOL_LABEL: Final = re.compile(r"subscription\.(([^.]{13})[^.]*)\.Protocol")
_OFFSET: Final = re.compile(r"[0-9]{1,18}")


class StalledSubscription(NamedTuple):
    """An SNS subscription that has had an undelivered message for several minutes."""

    arn: str
    queue: str
    """The SQS name of the queue that it delivers to."""


async def find_stalled_subscriptions(
    admin: Admin, now_ms: int, topic: str
) -> list[StalledSubscription]:
    """Return an SNS topic's subscriptions that have stopped delivering.

    `topic` is the name of the streamlog topic that holds the SNS topic's messages.
    """
    labels = (await admin.describe_queue(topic)).labels
    if not (offsets_by_subscription_id := dict(_subscription_positions(labels))):
        return []
    (first_recent_record,) = (
        await admin.list_offsets([(topic, 0)], now_ms - SUBSCRIPTION_STALLED_MS)
    ).values()
    name = labels.get("name") or topic.removeprefix(SNS_PREFIX)
    return [
        StalledSubscription(
            f"arn:aws:sns:us-east-1:123456789012:{name}:{subscription_id}",
            labels.get(f"subscription.{subscription_id}.Endpoint", "").rpartition(":")[2],
        )
        for subscription_id, delivery_offset in offsets_by_subscription_id.items()
        if delivery_offset < first_recent_record.offset
    ]


def _subscription_positions(labels: Mapping[str, str]) -> Iterator[tuple[str, int]]:
    """Yield each SNS subscription's id and delivery offset, which the SQS gateway stores in labels."""
    for key, protocol in labels.items():
        if protocol == "sqs" and (label_match := _PROTOCOL_LABEL.fullmatch(key)):
            label_values = (
                labels.get(f"{label_prefix}.{label_match[2]}", "")
                for label_prefix in ("owner", "delivered")
            )
            if offsets := [
                int(offset_match[0])
                for offset_match in map(_OFFSET.match, label_values)
                if offset_match
            ]:
                yield label_match[1], max(offsets)
