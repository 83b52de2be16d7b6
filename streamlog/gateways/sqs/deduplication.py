"""The record ids that deduplicate the messages of a FIFO queue or topic.

A record id depends on the deduplication scope, so ids from before a change of the scope do not match
those after it. Each change therefore ends an *epoch* at a known offset. For as long as the ids of that
epoch are remembered, a sender first stores an expired record under the old id. If the cluster answers
with an offset below the epoch's end, the message is a duplicate.

A purge starts a new epoch and forgets the earlier ones, so that a purged message can be sent again.
"""

from __future__ import annotations

import re
from hashlib import sha256
from secrets import token_hex
from typing import Final, NamedTuple

from streamlog.gateways.sqs.errors import AwsError
from streamlog.gateways.sqs.messages import AwsMessage
from streamlog.gateways.sqs.resources import AwsResource, LabelChanges

WINDOW_MS: Final = 300_000
"""How long a FIFO queue or topic remembers a message's deduplication id, and so drops duplicates."""
CLOCK_MARGIN_MS: Final = 60_000
"""How much longer than WINDOW_MS an ended epoch is kept, because clocks may differ."""
EARLIER_EPOCHS_MAX: Final = 5
SCOPE_ATTRIBUTES: Final = ("DeduplicationScope", "FifoThroughputScope")
"""The attributes that set the deduplication scope of a queue and of a topic."""
_CURRENT_EPOCH_LABEL: Final = "deduplication.epoch"
_EARLIER_EPOCHS_LABEL: Final = "deduplication.earlier"
_STORED_EPOCH_PATTERN: Final = re.compile(r"([0-9a-f]*),([01]),([0-9]{1,19}),([0-9]{1,19})")


class DeduplicationEpoch(NamedTuple):
    """A period between two purges or changes of the deduplication scope of a FIFO queue or topic.

    Within it, a message always gets the same record id, by which the cluster drops duplicates. The
    first epoch has an empty name.
    """

    name: str
    is_per_group: bool
    end_offset: int = 0
    ended_ms: int = 0

    def record_id(self, message: AwsMessage) -> str:
        """Return the record id by which the cluster deduplicates this FIFO message during this epoch."""
        message_group_id = message.group_id if self.is_per_group else b""
        epoch_suffix = f" {self.name}".encode() if self.name else b""
        deduplication_id = message.system["MessageDeduplicationId"].encode()
        return sha256(deduplication_id + b" " + message_group_id + epoch_suffix).hexdigest()


def current_epoch(resource: AwsResource) -> DeduplicationEpoch:
    """Return the deduplication epoch that applies to messages sent to a FIFO queue or topic now."""
    is_per_group = any(
        resource.attribute(name).lower() == "messagegroup" for name in SCOPE_ATTRIBUTES
    )
    return DeduplicationEpoch(
        resource.description.labels.get(_CURRENT_EPOCH_LABEL, ""), is_per_group
    )


def earlier_epochs(resource: AwsResource, now_ms: int) -> list[DeduplicationEpoch]:
    """Return the past deduplication epochs whose messages may still have duplicates, oldest first."""
    stored_epochs = _STORED_EPOCH_PATTERN.findall(
        resource.description.labels.get(_EARLIER_EPOCHS_LABEL, "")
    )
    epochs = [
        DeduplicationEpoch(name, per_group_flag == "1", int(end_offset), int(ended_ms))
        for name, per_group_flag, end_offset, ended_ms in stored_epochs
    ]
    recent_epochs = [
        epoch for epoch in epochs if now_ms - epoch.ended_ms < WINDOW_MS + CLOCK_MARGIN_MS
    ]
    return recent_epochs[-EARLIER_EPOCHS_MAX:]


def changes_deduplication_scope(
    resource: AwsResource, attributes: dict[str, str], now_ms: int
) -> bool:
    """Return whether setting these attributes changes a FIFO queue's or topic's deduplication scope.

    Raises AwsError if the scope has changed too often in the last few minutes.
    """
    is_per_group = current_epoch(resource).is_per_group
    scopes = [attributes[name].lower() for name in SCOPE_ATTRIBUTES if name in attributes]
    if all((scope == "messagegroup") == is_per_group for scope in scopes):
        return False
    if len(earlier_epochs(resource, now_ms)) >= EARLIER_EPOCHS_MAX:
        error_message = (
            f"The deduplication scope can change {EARLIER_EPOCHS_MAX} times in six minutes."
        )
        raise AwsError("RequestThrottled", error_message)
    return True


def labels_for_next_epoch(resource: AwsResource, end_offset: int, now_ms: int) -> LabelChanges:
    """Return the label changes that start a new deduplication epoch, after a change of the scope.

    New messages are still checked for duplicates among those below `end_offset`.
    """
    ended_epoch = current_epoch(resource)._replace(end_offset=end_offset, ended_ms=now_ms)
    epoch_texts = (
        f"{epoch.name},{epoch.is_per_group:d},{epoch.end_offset},{epoch.ended_ms}"
        for epoch in (*earlier_epochs(resource, now_ms), ended_epoch)
    )
    return {_CURRENT_EPOCH_LABEL: token_hex(4), _EARLIER_EPOCHS_LABEL: " ".join(epoch_texts)}


def labels_to_reset_deduplication() -> LabelChanges:
    """Return the label changes that reset deduplication, so that earlier messages can be sent again."""
    return {_CURRENT_EPOCH_LABEL: token_hex(4), _EARLIER_EPOCHS_LABEL: None}
