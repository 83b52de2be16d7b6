"""SQS: tasks that move the messages of a dead-letter queue back, or to another queue.

A task runs in the gateway that started it. It reports in a label of the source queue, so every gateway
can list it, and looks there for a label that cancels it.

A task moves the messages that the queue had when the task started, including those that are in flight:
it waits until they are visible again or deleted. It leaves later messages alone, because a message that
fails again would otherwise circle forever. Every call is made with the key that started the task.

Invariant: a message is deleted only when its copy is stored.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import replace
from itertools import groupby
from typing import Any, Final

from streamlog.client import ClientError
from streamlog.gateways.sqs.call import Action, AwsCall, raise_first_failure
from streamlog.gateways.sqs.errors import AwsError, as_aws_error, invalid_parameter, no_queue_error
from streamlog.gateways.sqs.messages import AwsMessage, deterministic_uuid
from streamlog.gateways.sqs.protocols import ActionResult
from streamlog.gateways.sqs.queues import dead_letter_sources, visible_message_count
from streamlog.gateways.sqs.receiving import ReceivedSqsMessage, receive
from streamlog.gateways.sqs.resources import SQS, AwsResource, name_in_arn, now_ms

TASKS_KEPT_MAX: Final = 10
MOVED_MESSAGES_PER_SECOND_MAX: Final = 500
REPORT_INTERVAL_S: Final = 2.0
REPORT_TIMEOUT_MS: Final = 60_000
"""A task that has not reported for this long is assumed to have lost its gateway."""
IN_FLIGHT_PAUSE_S: Final = 0.5
"""How long a message move task pauses when it can receive none of the remaining messages.

That happens while all of them are in flight, or wait behind a message that is.
"""
DURATION_MS_MAX: Final = 36 * 3_600_000
_TASK_LABEL_PREFIX: Final = "task."
_CANCEL_LABEL_PREFIX: Final = "cancel."
_MOVED_FIELD: Final = "ApproximateNumberOfMessagesMoved"
_TO_MOVE_FIELD: Final = "ApproximateNumberOfMessagesToMove"
_GATEWAY_STOPPED_REASON: Final = "The gateway that ran the task has stopped; start another task."
_NO_REPORT_REASON: Final = (
    "The gateway that ran the task has stopped, or the user who started it may no longer change the"
    " queue. Start another task."
)


def _tasks_of_queue(call: AwsCall, source_queue: AwsResource) -> dict[str, dict[str, Any]]:
    """Return the status of a dead-letter queue's message move tasks by id, newest first."""
    reports = sorted(source_queue.labels_with_prefix(_TASK_LABEL_PREFIX).items(), reverse=True)
    unsaved_reports = call.move_tasks.unsaved_reports
    tasks = {
        task_id: json.loads(unsaved_reports.get((source_queue.name, task_id), report_json))
        for task_id, report_json in reports
    }
    for task_id, task in tasks.items():
        is_report_overdue = now_ms() - task.pop("reported_ms") > REPORT_TIMEOUT_MS
        if task["Status"] != "RUNNING":
            continue
        if is_report_overdue:
            task.update(Status="FAILED", FailureReason=_NO_REPORT_REASON)
        elif task_id in source_queue.labels_with_prefix(_CANCEL_LABEL_PREFIX):
            task["Status"] = "CANCELLING"
        else:
            task["TaskHandle"] = f"{source_queue.name}:{task_id}"
    return tasks


class _MoveTask:
    """A running SQS message move task, which moves a dead-letter queue's messages to other queues."""

    def __init__(
        self, call: AwsCall, source: AwsResource, origins: list[str], task: dict[str, Any], end: int
    ) -> None:
        self._store = call.store
        self._source_queue = source
        self._origin_queues = origins
        self._status_report = task
        self._move_tasks = call.move_tasks
        self._end_offset = end
        self.id = str(task["StartedTimestamp"])

    async def save_report(self, **changes: str) -> None:
        self._status_report.update(changes, reported_ms=now_ms())
        await self._store.alter(
            self._source_queue, {_TASK_LABEL_PREFIX + self.id: json.dumps(self._status_report)}
        )

    async def run(self, share: ExitStack) -> None:
        """Move the messages, and save the task's final status.

        `share` holds the task's slot in the user's limit on running tasks, and is released afterwards.
        """
        final_status = {"Status": "FAILED", "FailureReason": _GATEWAY_STOPPED_REASON}
        try:
            with share:
                final_status = {"Status": await self._move_all()}
        except (AwsError, ClientError) as error:
            aws_error = as_aws_error(error)
            final_status["FailureReason"] = f"{aws_error.code(SQS)}: {aws_error.message:.300}"
        finally:
            try:
                async with asyncio.timeout(5 * REPORT_INTERVAL_S):
                    await self.save_report(**final_status)
            except (ClientError, TimeoutError):
                self._move_tasks.keep_unsaved_report(
                    self._source_queue.name, self.id, json.dumps(self._status_report)
                )

    async def _move_all(self) -> str:
        """Move messages at the task's rate until none are left, and return "COMPLETED" or "CANCELLED"."""
        status_report = self._status_report
        last_report_at_s = time.monotonic()
        messages_per_second = (
            status_report["MaxNumberOfMessagesPerSecond"] or MOVED_MESSAGES_PER_SECOND_MAX
        )
        was_idle = False
        while now_ms() - status_report["StartedTimestamp"] < DURATION_MS_MAX:
            batch_started_at_s = time.monotonic()
            if batch_started_at_s - last_report_at_s >= REPORT_INTERVAL_S:
                source_queue = await self._store.find(SQS, self._source_queue.name)
                last_report_at_s = batch_started_at_s
                if source_queue is None or self.id in source_queue.labels_with_prefix(
                    _CANCEL_LABEL_PREFIX
                ):
                    return "CANCELLED"
                self._source_queue = source_queue
                await self.save_report()
            received_messages = await receive(
                self._store,
                self._source_queue,
                messages_per_second // 10 or 1,
                0,
                REPORT_TIMEOUT_MS,
            )
            if moved_count := await self._move_old_messages(received_messages):
                was_idle = False
                await asyncio.sleep(
                    batch_started_at_s + moved_count / messages_per_second - time.monotonic()
                )
                continue
            # Another receiver may take or return a message between two calls, so look twice.
            is_idle = await self._has_no_old_messages(has_newer=bool(received_messages))
            if is_idle and was_idle:
                return "COMPLETED"
            was_idle = is_idle
            await asyncio.sleep(0 if is_idle else IN_FLIGHT_PAUSE_S)
        error_message = "Messages were still in flight after 36 hours. Start another task."
        raise AwsError("MessagesInFlight", error_message)

    async def _has_no_old_messages(self, *, has_newer: bool) -> bool:
        """Return whether the queue has no message left that predates the task, not even in flight.

        Call this after a receive that returned no such message. `has_newer` says that it returned later
        ones. The queue delivers its oldest messages first, so all that are still waiting are then later
        too.
        """
        if (source_queue := await self._store.find(SQS, self._source_queue.name)) is None:
            raise no_queue_error()
        invisible_count = source_queue.description.leased + source_queue.description.delayed
        return not invisible_count and (has_newer or not visible_message_count(source_queue))

    async def _move_old_messages(self, received_messages: list[ReceivedSqsMessage]) -> int:
        """Move the received messages that predate the task, and return how many they are.

        Later messages are released back to the queue.
        """
        old_messages = [
            (delivery, stored_message)
            for delivery, stored_message in received_messages
            if delivery.record.offset < self._end_offset
        ]
        deliveries_to_release = [
            delivery
            for delivery, _ in received_messages
            if delivery.record.offset >= self._end_offset
        ]
        try:
            await self._move_messages(old_messages)
        except (AwsError, ClientError):
            deliveries_to_release = [delivery for delivery, _ in received_messages]
            raise
        finally:
            await self._store.receipts.release(
                self._source_queue.stored_name,
                [delivery.receipt for delivery in deliveries_to_release],
            )
        return len(old_messages)

    async def _move_messages(self, received_messages: list[ReceivedSqsMessage]) -> None:
        for queue_name, same_destination_run in groupby(received_messages, self._destination_of):
            batch = list(same_destination_run)
            if (queue := await self._store.find(SQS, queue_name, cached=True)) is None:
                error_name = "QueueDoesNotExist" if queue_name else "CouldNotDetermineMessageSource"
                _, first_message = batch[0]
                raise AwsError(error_name, f"Message {first_message.id} has no queue to go to.")
            copies = [(_moved_copy(queue, received_message), None) for received_message in batch]
            # A FIFO message must not be stored if the one before it has failed.
            for send_batch in (
                ([message_copy] for message_copy in copies) if queue.is_fifo else [copies]
            ):
                raise_first_failure(await self._store.writer.send(queue, send_batch))
            await self._store.receipts.ack(
                self._source_queue.stored_name, [delivery.receipt for delivery, _ in batch]
            )
            self._status_report[_MOVED_FIELD] += len(batch)

    def _destination_of(self, received_message: ReceivedSqsMessage) -> str:
        """Return the name of the queue to which a dead letter should move, or "" if there is none.

        The default is the queue that its header names as its origin. That must really use this
        dead-letter queue, because any writer to the topic could forge the header.
        """
        _, stored_message = received_message
        origin_queue = stored_message.source_queue.removeprefix(f"{SQS}.")
        requested_queue = name_in_arn(SQS, self._status_report["DestinationArn"])
        return requested_queue or (origin_queue if origin_queue in self._origin_queues else "")


def _moved_copy(destination_queue: AwsResource, received_message: ReceivedSqsMessage) -> AwsMessage:
    """Return the copy of a dead letter to send to the queue that it moves to.

    For a FIFO queue, the copy's deduplication id differs from the original's, but is the same on every
    retry.
    """
    delivery, stored_message = received_message
    record = delivery.record
    message = stored_message.message
    system_attributes = {key: message.system.get(key, "") for key in ("SenderId", "AWSTraceHeader")}
    if destination_queue.is_fifo:
        system_attributes["MessageDeduplicationId"] = deterministic_uuid(
            stored_message.id, record.topic, record.offset
        )
    return replace(message, system=system_attributes)


async def _queue_from_arn(call: AwsCall, parameter: str) -> AwsResource:
    if not (name := name_in_arn(SQS, arn := call.parameters.required_text(parameter))):
        raise invalid_parameter(parameter, arn, f"It must look like {call.arn(SQS, 'NAME')}")
    if (queue := await call.store.find(SQS, name)) is None:
        error_message = (
            f"The resource that you specified for the {parameter} parameter doesn't exist."
        )
        raise AwsError("ResourceNotFoundException", error_message)
    return queue


async def _start_move_task(call: AwsCall) -> ActionResult:
    source_queue = await _queue_from_arn(call, "SourceArn")
    parameters = call.parameters
    if not (origin_queues := await dead_letter_sources(call, source_queue)):
        raise invalid_parameter(
            "SourceArn", source_queue.name, "It must be the dead-letter queue of a queue"
        )
    if destination_arn := parameters.text("DestinationArn"):
        destination_queue = await _queue_from_arn(call, "DestinationArn")
        if (
            destination_queue.is_fifo != source_queue.is_fifo
            or destination_queue.name == source_queue.name
        ):
            raise invalid_parameter(
                "DestinationArn", destination_arn, "It must be another queue of the same type"
            )
    await call.store.check_may_read(source_queue)
    if destination_arn:
        await call.store.check_may_send([name_in_arn(SQS, destination_arn)])
    tasks = _tasks_of_queue(call, source_queue)
    if any(
        existing_task["Status"] in ("RUNNING", "CANCELLING") for existing_task in tasks.values()
    ):
        raise invalid_parameter("SourceArn", source_queue.name, "There is already a task running")
    status_report = {
        "Status": "RUNNING",
        "SourceArn": parameters.text("SourceArn"),
        "DestinationArn": destination_arn or None,
        "MaxNumberOfMessagesPerSecond": parameters.number(
            "MaxNumberOfMessagesPerSecond", 1, MOVED_MESSAGES_PER_SECOND_MAX
        ),
        "StartedTimestamp": now_ms(),
        _MOVED_FIELD: 0,
        _TO_MOVE_FIELD: visible_message_count(source_queue)
        + source_queue.description.leased
        + source_queue.description.delayed,
    }
    if old_task_labels := [
        prefix + task_id
        for task_id in [*tasks][TASKS_KEPT_MAX - 1 :]
        for prefix in (_TASK_LABEL_PREFIX, _CANCEL_LABEL_PREFIX)
    ]:
        await call.store.alter(source_queue, dict.fromkeys(old_task_labels))
    move_task = _MoveTask(
        call,
        source_queue,
        origin_queues,
        status_report,
        await call.store.reader.find_offset(source_queue),
    )
    task_limit = call.move_tasks.running_task_limit
    user = await call.store.identify_user()
    if not task_limit.may_take(user):
        error_message = f"The gateway runs {task_limit.used} move tasks{task_limit.describe_user_share(user)}. Wait for one to end."
        raise AwsError("RequestThrottled", error_message)
    with ExitStack() as task_slot:
        task_slot.enter_context(task_limit.holding(user))
        await move_task.save_report()
        call.tasks.start(move_task.run(task_slot.pop_all()))
    return {"TaskHandle": f"{source_queue.name}:{move_task.id}"}


async def _list_move_tasks(call: AwsCall) -> ActionResult:
    tasks = _tasks_of_queue(call, await _queue_from_arn(call, "SourceArn"))
    return {
        "Results": [*tasks.values()][: call.parameters.number("MaxResults", 1, TASKS_KEPT_MAX) or 1]
    }


async def _cancel_move_task(call: AwsCall) -> ActionResult:
    queue_name, _, task_id = call.parameters.required_text("TaskHandle").partition(":")
    source_queue = await call.store.find(SQS, queue_name)
    if source_queue is None or "TaskHandle" not in (
        status_report := _tasks_of_queue(call, source_queue).get(task_id, {})
    ):
        raise AwsError("ResourceNotFoundException", "No task with this handle is running.")
    await call.store.alter(source_queue, {_CANCEL_LABEL_PREFIX + task_id: ""})
    return {_MOVED_FIELD: status_report[_MOVED_FIELD]}


ACTIONS: Final[Mapping[str, Action]] = {
    "CancelMessageMoveTask": _cancel_move_task,
    "ListMessageMoveTasks": _list_move_tasks,
    "StartMessageMoveTask": _start_move_task,
}
