"""Collects the data for the doctor's checks from a cluster, within a time limit.

The result is a `ClusterFacts`, which lists each failed request as a `FailedSurveyRequest`.

Invariant: no request changes the cluster.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from typing import Final, TypeVar

from streamlog.client import (
    Admin,
    AuthenticationFailed,
    CallPolicy,
    Client,
    ClientError,
    ClusterDescription,
    GroupDescription,
    GroupUnknown,
    PermissionDenied,
    QueueDescription,
    QueueUnknown,
    SchemaUnknown,
    TopicUnknown,
    TransactionListing,
)
from streamlog.client.queues.sqs_dead_letters import SqsDeadLetterQueue, find_sqs_dead_letter_queue
from streamlog.model.access.entries import ROLE_PREFIX, USER_PREFIX, Operation, ResourceType
from streamlog.model.cluster_version import VERSION_WITH_MQTT
from streamlog.model.internal_topics import MESSAGING_TOPIC, TRANSACTIONS_TOPIC, is_internal
from streamlog.tools.doctor.facts import (
    CLUSTER_SUBJECT,
    DEAD_LETTERS_MAX,
    DEAD_LETTERS_SUBJECT,
    EXCHANGES_SUBJECT,
    TOPICS_SUBJECT,
    ClusterFacts,
    FailedSurveyRequest,
    MessagingFacts,
    RequestFailureCause,
)
from streamlog.tools.doctor.subscriptions import SNS_PREFIX, find_stalled_subscriptions

REQUEST_TIMEOUT_MS: Final = 5_000
TOTAL_TIMEOUT_MS: Final = 20_000
REQUESTS_AT_ONCE: Final = 16
"""The most concurrent requests of one kind."""
_POLICY: Final = CallPolicy(request_timeout_ms=3_000, total_timeout_ms=3_000)
"""The timeouts of the doctor's client, which are shorter than that of `DoctorSurvey.request`.

A failed request is therefore reported with the client's specific error, and not as a plain timeout.
"""

AnswerT = TypeVar("AnswerT")


class DoctorSurvey:
    """Queries a cluster for the data that the doctor's checks need, and records the failed requests.

    All requests share one time limit, which starts when the object is constructed.
    """

    def __init__(self, admin: Admin, now_ms: int) -> None:
        self.admin = admin
        self.gaps: list[FailedSurveyRequest] = []
        self._now_ms = now_ms
        self._loop = asyncio.get_running_loop()
        self._deadline_s = self._loop.time() + TOTAL_TIMEOUT_MS / 1_000

    @classmethod
    @asynccontextmanager
    async def of(cls, client: Client) -> AsyncIterator[DoctorSurvey]:
        """Yield a `DoctorSurvey` that connects like `client`, but with its own short timeouts."""
        async with Admin(**{**client.settings, "policy": _POLICY}) as admin:
            yield cls(admin, client.settings["environment"].clock.wall_ms())

    async def request(self, subject: str, call: Callable[[], Awaitable[AnswerT]]) -> AnswerT | None:
        """Make one request within the time limit, and return its answer, or None if it fails.

        `subject` says what is requested. A failure is recorded under it in `gaps`, the list of what could
        not be checked, unless the topic, group or queue was just deleted.
        """
        timeout_s = min(REQUEST_TIMEOUT_MS / 1_000, self._deadline_s - self._loop.time())
        try:
            if timeout_s <= 0:
                raise TimeoutError
            async with asyncio.timeout(timeout_s):
                return await call()
        except (GroupUnknown, QueueUnknown, TopicUnknown):
            pass
        except AuthenticationFailed as error:
            self.gaps.append(FailedSurveyRequest(subject, RequestFailureCause.LOGIN, str(error)))
        except PermissionDenied as error:
            self.gaps.append(FailedSurveyRequest(subject, RequestFailureCause.RIGHTS, str(error)))
        except ClientError as error:
            self.gaps.append(FailedSurveyRequest(subject, RequestFailureCause.FAILURE, str(error)))
        except TimeoutError:
            self.gaps.append(
                FailedSurveyRequest(subject, RequestFailureCause.FAILURE, "no answer in time")
            )
        return None

    async def request_each(
        self,
        subject_prefix: str,
        names: Iterable[str],
        send_request: Callable[[str], Awaitable[AnswerT]],
    ) -> dict[str, AnswerT]:
        """Call `send_request` concurrently for each name, and return the successful answers by name."""
        pending_names = iter(names)
        answers = dict[str, AnswerT]()

        async def work() -> None:
            for name in pending_names:
                if (
                    answer := await self.request(
                        f"{subject_prefix} {name}", partial(send_request, name)
                    )
                ) is not None:
                    answers[name] = answer

        await asyncio.gather(*(work() for _ in range(REQUESTS_AT_ONCE)))
        return dict(sorted(answers.items()))

    async def nodes(self, cluster: ClusterDescription | None) -> ClusterFacts:
        """Collect the facts about nodes, replicas and topics."""
        live_ids_by_address = {
            node.address: node.node_id for node in (cluster.nodes if cluster else ()) if node.live
        }
        health_by_address, replicas_by_address, topics = await asyncio.gather(
            self.request_each("node", live_ids_by_address, self.admin.describe_damage),
            self.request_each("the replicas on", live_ids_by_address, self.admin.describe_node),
            self.request(TOPICS_SUBJECT, self.admin.list_topics),
        )
        return ClusterFacts(
            self._now_ms,
            cluster,
            health={
                node_id: health_by_address.get(address)
                for address, node_id in live_ids_by_address.items()
            },
            stored={
                node_id: replicas_by_address[address]
                for address, node_id in live_ids_by_address.items()
                if address in replicas_by_address
            },
            topics=topics or (),
            gaps=tuple(self.gaps),
        )

    async def everything(self) -> ClusterFacts:
        """Collect all facts, including those about consumer groups and queues.

        A user who may not describe the cluster still gets the facts that it is allowed to see.
        """
        cluster = await self.request(CLUSTER_SUBJECT, self.admin.describe_cluster)
        if cluster is None and all(
            failed_request.cause is not RequestFailureCause.RIGHTS for failed_request in self.gaps
        ):
            return ClusterFacts(self._now_ms, gaps=tuple(self.gaps))
        cluster_facts, principal = await asyncio.gather(
            self.nodes(cluster), self._check_permissions(cluster)
        )
        groups, (queues, dead_letters_by_queue), transactions = await asyncio.gather(
            self._collect_groups(),
            self._collect_queues(),
            self._collect_transactions(cluster_facts),
        )
        lagging_topics = {
            partition.topic
            for group in groups
            for partition in group.partitions
            if partition.lag_records
        }
        topic_descriptions = await self.request_each(
            "topic", sorted(lagging_topics), self.admin.describe_topic
        )
        stalled_subscriptions = await self.request_each(
            "the subscriptions of",
            [queue.name for queue in queues if queue.name.startswith(SNS_PREFIX)],
            partial(find_stalled_subscriptions, self.admin, self._now_ms),
        )
        paused_queue_names = [queue.name for queue in queues if queue.paused]
        queues_with_labels = await self.request_each(
            "queue", paused_queue_names, self.admin.describe_queue
        )
        missing_subjects = await self._find_missing_subjects(cluster_facts)
        messaging_facts = await self._collect_messaging(cluster_facts)
        return replace(
            cluster_facts,
            described=topic_descriptions,
            groups=groups,
            queues=[queues_with_labels.get(queue.name, queue) for queue in queues],
            dead_letters={
                queue_name: count
                for queue_name, count in dead_letters_by_queue.items()
                if isinstance(count, int)
            },
            sqs_dead_letters={
                queue_name: sqs_queue
                for queue_name, sqs_queue in dead_letters_by_queue.items()
                if not isinstance(sqs_queue, int)
            },
            held_subscriptions=stalled_subscriptions,
            principal=principal,
            transactions=transactions,
            missing_subjects=missing_subjects,
            messaging=messaging_facts,
            gaps=tuple(self.gaps),
        )

    async def _collect_groups(self) -> list[GroupDescription]:
        names = [group.name for group in await self.request("groups", self.admin.list_groups) or ()]
        return list((await self.request_each("group", names, self.admin.describe_group)).values())

    async def _collect_transactions(
        self, cluster_facts: ClusterFacts
    ) -> Sequence[TransactionListing]:
        if all(replica.topic != TRANSACTIONS_TOPIC for replica in cluster_facts.replicas):
            return ()  # The cluster has never had any, and its nodes may not know the call.
        return await self.request("transactions", self.admin.list_transactions) or ()

    async def _collect_messaging(self, cluster_facts: ClusterFacts) -> MessagingFacts:
        if all(replica.topic != MESSAGING_TOPIC for replica in cluster_facts.replicas):
            return MessagingFacts()  # It was never used, and the nodes may not know the calls.
        usage, exchanges, queues, bindings, connections = await asyncio.gather(
            self.request("the messaging catalog", self.admin.describe_messaging),
            self.request(EXCHANGES_SUBJECT, self.admin.list_exchanges),
            self.request("the queues of virtual hosts", self.admin.list_messaging_queues),
            self.request("bindings", partial(self.admin.list_bindings, kind="topic")),
            self.request("connections", self.admin.list_connections),
        )
        if exchanges == []:  # The built-in exchanges always exist.
            self.gaps.append(
                FailedSurveyRequest(
                    EXCHANGES_SUBJECT,
                    RequestFailureCause.RIGHTS,
                    "the user may not describe any exchange",
                )
            )
        open_connections = connections.items if connections else ()
        messaging_facts = MessagingFacts(
            usage, exchanges or (), queues or (), bindings or (), open_connections
        )
        if (
            cluster_facts.cluster is None
            or cluster_facts.cluster.cluster_version < VERSION_WITH_MQTT
        ):
            return messaging_facts
        mqtt_usage, full_sessions = await asyncio.gather(
            self.request("MQTT's totals", self.admin.describe_mqtt),
            self.request("MQTT sessions", partial(self.admin.list_mqtt_sessions, only_full=True)),
        )
        return replace(messaging_facts, mqtt=mqtt_usage, full_sessions=full_sessions or ())

    async def _find_missing_subjects(self, cluster_facts: ClusterFacts) -> list[tuple[str, str]]:
        validations_by_subject = {
            f"{name}-{key_or_value}": (name, key_or_value)
            for name, key_or_value in await self._find_schema_validations(cluster_facts)
        }
        listed_versions = (
            await self.request("subjects", self.admin.list_subjects)
            if validations_by_subject
            else None
        )
        if listed_versions is None:
            return []
        # The list also omits the subjects that the user may not describe, so ask about the rest.
        unlisted_subjects = sorted(
            validations_by_subject.keys()
            - {subject_version.subject for subject_version in listed_versions}
        )
        is_missing_by_subject = await self.request_each(
            "subject", unlisted_subjects, self._has_no_versions
        )
        return [
            validations_by_subject[subject]
            for subject, is_missing in is_missing_by_subject.items()
            if is_missing
        ]

    async def _find_schema_validations(self, cluster_facts: ClusterFacts) -> list[tuple[str, str]]:
        """Return (topic, "key") or (topic, "value") wherever a topic validates against a schema."""
        validation_modes_by_topic = {
            topic.name: {"key": topic.key_schema_validation, "value": topic.value_schema_validation}
            for topic in cluster_facts.topics
            if not is_internal(topic.name)
        }
        topics_without_modes = [
            name for name in validation_modes_by_topic if not validation_modes_by_topic[name]["key"]
        ]  # An older node listed them.
        topic_descriptions = await self.request_each(
            "topic", topics_without_modes, self.admin.describe_topic
        )
        for name, topic in topic_descriptions.items():
            config = {setting.key: setting.value for setting in topic.config}
            validation_modes_by_topic[name] = {
                key_or_value: config.get(f"{key_or_value}.schema.validation", "")
                for key_or_value in validation_modes_by_topic[name]
            }
        return [
            (name, part)
            for name, modes_by_part in validation_modes_by_topic.items()
            for part, mode in modes_by_part.items()
            if mode not in ("", "none")
        ]

    async def _has_no_versions(self, subject: str) -> bool:
        try:
            await self.admin.list_subject_versions(subject)
        except SchemaUnknown:
            return True
        return False

    async def _collect_queues(
        self,
    ) -> tuple[Sequence[QueueDescription], dict[str, int | SqsDeadLetterQueue]]:
        queues = await self.request("queues", self.admin.list_queues) or ()
        names = [queue.name for queue in queues if queue.totals.dead_letters]
        return queues, await self.request_each(
            DEAD_LETTERS_SUBJECT, names, self._count_dead_letters
        )

    async def _count_dead_letters(self, queue: str) -> int | SqsDeadLetterQueue:
        """Return a queue's number of dead letters, or its SQS dead-letter queue if it uses one."""
        count_by_dry_run = partial(
            self.admin.redrive_dead_letters, limit=DEAD_LETTERS_MAX, validate_only=True
        )
        return await find_sqs_dead_letter_queue(self.admin, queue) or await count_by_dry_run(queue)

    async def _check_permissions(self, cluster: ClusterDescription | None) -> str:
        """Return the user's principal, and record a failed request if the user may not describe everything.

        Listings silently omit what a user may not see, so no other request would reveal that.
        """
        identity = await self.request("the user's permissions", self.admin.who_am_i)
        if identity is None or not identity.principal.startswith(USER_PREFIX):
            return ""
        own_principals = {
            identity.principal,
            f"{USER_PREFIX}*",
            *(ROLE_PREFIX + role for role in identity.roles),
        }
        for resource_type, subject in (
            (ResourceType.TOPIC, "some topics"),
            (ResourceType.GROUP, "some groups and queues"),
        ):
            check_access = partial(self.admin.check_access, resource_type)
            if (
                cluster is None
                or (decisions := await self.request("the user's permissions", check_access)) is None
            ):
                continue
            describe_verdicts = [
                decision.allowed
                for decision in decisions
                if decision.principal in own_principals and decision.operation is Operation.DESCRIBE
            ]
            if not (describe_verdicts and all(describe_verdicts)):
                detail = f"{identity.principal} may not describe every {resource_type.name.lower()}"
                self.gaps.append(FailedSurveyRequest(subject, RequestFailureCause.RIGHTS, detail))
        return identity.principal
