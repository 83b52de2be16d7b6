"""Defines the `AwsCall` that each action receives, and the helpers that SQS and SNS actions share.

All functions raise AwsError for an invalid request.
"""

from __future__ import annotations

import re
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, TypeVar

from streamlog.client import ClientError
from streamlog.client.tasks import Tasks
from streamlog.gateways.sqs.errors import (
    AwsError,
    as_aws_error,
    invalid_parameter,
    missing_parameter,
    no_queue_error,
)
from streamlog.gateways.sqs.fan_out import SnsFanOut
from streamlog.gateways.sqs.moves import LocalMoveTasks
from streamlog.gateways.sqs.parameters import AwsParameters
from streamlog.gateways.sqs.protocols import ActionResult
from streamlog.gateways.sqs.resources import (
    ACCOUNT,
    SNS,
    SQS,
    TAG_LABEL_PREFIX,
    AwsResource,
    name_in_arn,
    with_key_prefix,
)
from streamlog.gateways.sqs.store import ResourceStore

BATCH_ENTRIES_MAX: Final = 10
T = TypeVar("T")
Failure = AwsError | ClientError


@dataclass(frozen=True, slots=True)
class AwsCall:
    """One authenticated request, with its parameters and the gateway's services."""

    service: str
    action: str
    parameters: AwsParameters
    store: ResourceStore
    key_id: str
    region: str
    origin: str
    """The scheme and host by which the caller reached the gateway."""
    path: str
    tasks: Tasks
    """The gateway's background tasks, which outlive the call."""
    fan_out: SnsFanOut
    move_tasks: LocalMoveTasks
    interruption_waiters: Sequence[Callable[[], Awaitable[object]]]
    """Functions that return when the caller disconnects, or when the gateway stops."""

    def arn(self, service: str, name: str) -> str:
        """Return the ARN of a queue or topic in the caller's region."""
        return f"arn:aws:{service}:{self.region}:{ACCOUNT}:{name}"

    def queue_url(self, name: str) -> str:
        """Return the URL of a queue."""
        return f"{self.origin}/{ACCOUNT}/{name}"

    def queue_name(self) -> str:
        """Return the queue's name from the parameter QueueUrl, or else from the request's path."""
        if not (url := self.parameters.text("QueueUrl") or self.path.strip("/")):
            raise missing_parameter("QueueUrl")
        return url.rstrip("/").rpartition("/")[2]

    async def requested_queue(self, *, cached: bool = False) -> AwsResource:
        """Return the queue that the request names."""
        if (queue := await self.store.find(SQS, self.queue_name(), cached=cached)) is None:
            raise no_queue_error()
        return queue

    async def requested_topic(self, parameter: str = "TopicArn") -> AwsResource:
        """Return the SNS topic whose ARN is in the request's `parameter`.

        The topic is never taken from the cache, so that a new subscription takes effect at every
        gateway immediately.
        """
        if not (name := name_in_arn(SNS, arn := self.parameters.required_text(parameter))):
            raise invalid_parameter(parameter, arn, f"It must look like {self.arn(SNS, 'NAME')}")
        if (topic := await self.store.find(SNS, name)) is None:
            raise AwsError("NotFound", "Topic does not exist")
        return topic

    def paginate(self, items_by_key: Mapping[str, T], page_size: int) -> tuple[list[T], str | None]:
        """Return one page of items, sorted by their unique keys, and the NextToken.

        The token holds the last key, so deleting an item between two pages skips no other item.
        """
        try:
            previous_page_key = urlsafe_b64decode(
                page_token := self.parameters.text("NextToken")
            ).decode()
        except ValueError:
            raise invalid_parameter(
                "NextToken", page_token, "It must come from an earlier response"
            ) from None
        keys = sorted(key for key in items_by_key if key > previous_page_key)
        next_token = (
            urlsafe_b64encode(keys[page_size - 1].encode()).decode() if keys[page_size:] else None
        )
        return [items_by_key[key] for key in keys[:page_size]], next_token

    def batch_entries(self, parameter_name: str = "Entries") -> dict[str, AwsParameters]:
        """Validate the entries of a batch request, and return them by id."""
        raw_entries = self.parameters.structures(parameter_name)
        entries = dict[str, AwsParameters]()
        if not raw_entries:
            error_message = (
                f"There should be at least one {self.action}RequestEntry in the request."
            )
            raise AwsError("EmptyBatchRequest", error_message)
        if len(raw_entries) > BATCH_ENTRIES_MAX:
            error_message = (
                f"Maximum number of entries per request are 10. You have sent {len(raw_entries)}."
            )
            if self.service == SNS:
                error_message = "The batch request contains more entries than permissible."
            raise AwsError("TooManyEntriesInBatchRequest", error_message)
        for entry in raw_entries:
            if not re.fullmatch("[A-Za-z0-9_-]{1,80}", entry_id := entry.text("Id")):
                raise AwsError(
                    "InvalidBatchEntryId",
                    "A batch entry id can only contain alphanumeric characters, hyphens and"
                    " underscores. It can be at most 80 letters long.",
                )
            if entries.setdefault(entry_id, entry) is not entry:
                error_message = f"Id {entry_id} repeated."
                if self.service == SNS:
                    error_message = "Two or more batch entries in the request have the same Id."
                raise AwsError("BatchEntryIdsNotDistinct", error_message)
        return entries

    async def run_batch(
        self,
        entries: Mapping[str, AwsParameters],
        validate_entry: Callable[[AwsParameters], T],
        execute_entries: Callable[[list[T]], Awaitable[Sequence[ActionResult | Failure]]],
    ) -> ActionResult:
        """Run a batch request, and return the response that lists the successful and the failed entries.

        `validate_entry` validates each entry, and `execute_entries` gets the valid ones together.
        """
        outcomes: dict[str, ActionResult | Failure] = {}
        valid_entries = {}
        for entry_id, entry in entries.items():
            try:
                valid_entries[entry_id] = validate_entry(entry)
            except AwsError as validation_error:
                outcomes[entry_id] = validation_error
        outcomes.update(
            zip(valid_entries, await execute_entries([*valid_entries.values()]), strict=True)
        )
        successful_entries = []
        failed_entries = []
        for entry_id in entries:
            if isinstance(outcome := outcomes[entry_id], Failure):
                error = as_aws_error(outcome)
                details = {"Code": error.code(self.service), "Message": error.message}
                failed_entries.append(
                    {"Id": entry_id, "SenderFault": error.status < 500, **details}
                )
            else:
                successful_entries.append({"Id": entry_id, **outcome})
        return {"Successful": successful_entries, "Failed": failed_entries}


Action = Callable[[AwsCall], Awaitable[ActionResult]]


def only_result_or_raise(outcomes: Sequence[T | Failure]) -> T:
    """Return the outcome of a batch with one entry, or raise it if it is a failure."""
    if isinstance(outcome := outcomes[0], Failure):
        raise outcome
    return outcome


def raise_first_failure(outcomes: Iterable[object]) -> None:
    """Raise the first failure among the outcomes, if there is one."""
    for outcome in outcomes:
        if isinstance(outcome, Failure):
            raise outcome


def check_batch_size(
    entries: Mapping[str, AwsParameters], body_parameter: str, max_bytes: int
) -> None:
    """Raise AwsError if the entries' bodies and attributes together exceed `max_bytes`."""
    size_bytes = sum(len(entry.text(body_parameter).encode()) for entry in entries.values()) + sum(
        len((name + attribute.text("DataType") + attribute.text("StringValue")).encode())
        + len(attribute.text("BinaryValue").rstrip("=")) * 3 // 4
        for entry in entries.values()
        for name, attribute in entry.structure_map("MessageAttributes").items()
    )
    if size_bytes > max_bytes:
        error_message = f"Batch requests cannot be longer than {max_bytes} bytes. You have sent {size_bytes} bytes."
        raise AwsError("BatchRequestTooLong", error_message)


def tag_labels(tags: Mapping[str, str | None]) -> dict[str, str | None]:
    """Validate AWS tags, and convert them to the queue labels that store them. None removes a tag."""
    for key, value in tags.items():
        if not 1 <= len(key) <= 128:
            raise bad_tag_key_error()
        if len(value or "") > 256:
            raise invalid_parameter("Tags", value, "A tag's value may have at most 256 characters")
    return with_key_prefix(TAG_LABEL_PREFIX, tags)


def bad_tag_key_error() -> AwsError:
    """Return the error for a tag key that is too short or too long."""
    return AwsError(
        "InvalidParameterValue", "Tag keys must be between 1 and 128 characters in length."
    )
