"""Recognizes a queue whose dead letters are the messages of an SQS dead-letter queue.

SQS clients delete and move those messages without telling the source queue. Its own record of redriven
and purged dead letters is therefore out of date, and tools must report the dead-letter queue instead.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from streamlog.client.errors import PermissionDenied, QueueUnknown
from streamlog.client.queues.admin import (
    DEAD_LETTER_TOPIC_SETTING,
    QueueAdminMethods,
    QueueDescription,
)
from streamlog.model.text import format_count

_SQS_QUEUE_NAME_PATTERN: Final = re.compile(r"sqs\.[A-Za-z0-9_-]+(\.fifo)?")
_ARN_PREFIX: Final = "arn:aws:sqs:us-east-1:123456789012:"
"""The prefix of a queue's ARN. The gateway ignores the region and the account."""


@dataclass(frozen=True, slots=True)
class SqsDeadLetterQueue:
    """The dead-letter queue that an SQS queue's RedrivePolicy names, with texts about it for users."""

    name: str
    """The queue's name in the cluster, such as "sqs.orders-dead"."""
    messages: int | None
    """The number of its messages from all source queues, or None if the user may not describe it."""

    @property
    def summary(self) -> str:
        """A sentence for users that names the dead-letter queue and counts its messages."""
        message_count_clause = (
            ""
            if self.messages is None
            else f", which holds {format_count(self.messages, 'message')}"
        )
        return f"Dead letters go to the SQS dead-letter queue {self.name}{message_count_clause}."

    @property
    def advice(self) -> str:
        """A sentence that says how to move the dead letters back to their source queue."""
        arn = _ARN_PREFIX + self.name.removeprefix("sqs.")
        return f"To move them back, call StartMessageMoveTask at the SQS gateway with the SourceArn {arn}."

    @property
    def redrive_warning(self) -> str:
        """A warning that streamlog's own redrive could duplicate messages, with the SQS call to use."""
        return (
            f"{self.summary} A redrive would leave them there and include those that SQS clients have"
            f" already moved or deleted, so messages could be processed twice. {self.advice}"
        )


async def find_sqs_dead_letter_queue(
    admin: QueueAdminMethods, queue: str | QueueDescription
) -> SqsDeadLetterQueue | None:
    """Return the SQS dead-letter queue of a queue, or None if it has none. Raises ClientError.

    Pass a name or the result of `describe_queue`. The results of `list_queues` lack the settings.
    """
    if not _SQS_QUEUE_NAME_PATTERN.fullmatch(queue if isinstance(queue, str) else queue.name):
        return None
    source_queue = await admin.describe_queue(queue) if isinstance(queue, str) else queue
    if not _SQS_QUEUE_NAME_PATTERN.fullmatch(
        dead_letter_queue_name := source_queue.settings.get(DEAD_LETTER_TOPIC_SETTING, "")
    ):
        return None
    try:
        return SqsDeadLetterQueue(
            dead_letter_queue_name, (await admin.describe_queue(dead_letter_queue_name)).backlog
        )
    except QueueUnknown:
        return None
    except PermissionDenied:
        return SqsDeadLetterQueue(dead_letter_queue_name, None)
