"""Collects `ClusterFacts` from a cluster within a time limit, and records each failed request as a `FailedSurveyRequest`.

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
"""The client times out before `DoctorSurvey.request` does, so the gap gets the client's specific error."""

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

        A failure is added to `gaps` under `subject`, unless the topic, group or queue was just deleted.
        """
        left_s = min(REQUEST_TIMEOUT_MS / 1_000, self._deadline_s - self._loop.time())
        try:
            if left_s <= 0:
                raise TimeoutError
            async with asyncio.timeout(left_s):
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
        self, kind: str, names: Iterable[str], call: Callable[[str], Awaitable[AnswerT]]
    ) -> dict[str, AnswerT]:
        """Call `call` concurrently for each name, and return the successful answers by name."""
        waiting = iter(names)
        answers = dict[str, AnswerT]()

        async def work() -> None:
            for name in waiting:
                if (
                    answer := await self.request(f"{kind} {name}", partial(call, name))
                ) is not None:
                    answers[name] = answer

        await asyncio.gather(*(work() for _ in range(REQUESTS_AT_ONCE)))
        return dict(sorted(answers.items()))

    async def nodes(self, cluster: ClusterDescription | None) -> ClusterFacts:
        """Collect the facts about nodes, replicas and topics."""
        live = {
            each.address: each.node_id for each in (cluster.nodes if cluster else ()) if each.live
        }
        health, stored, topics = await asyncio.gather(
            self.request_each("node", live, self.admin.describe_damage),
            self.request_each("the replicas on", live, self.admin.describe_node),
            self.request(TOPICS_SUBJECT, self.admin.list_topics),
        )
        return ClusterFacts(
            self._now_ms,
            cluster,
            health={node_id: health.get(address) for address, node_id in live.items()},
            stored={node_id: stored[at] for at, node_id in live.items() if at in stored},
            topics=topics or (),
            gaps=tuple(self.gaps),
        )

    async def everything(self) -> ClusterFacts:
        """Collect all facts, including those about consumer groups and queues.

        A user who may not describe the cluster still gets the facts that it is allowed to see.
        """
        cluster = await self.request(CLUSTER_SUBJECT, self.admin.describe_cluster)
        if cluster is None and all(
            gap.cause is not RequestFailureCause.RIGHTS for gap in self.gaps
        ):
            return ClusterFacts(self._now_ms, gaps=tuple(self.gaps))
        facts, principal = await asyncio.gather(
            self.nodes(cluster), self._check_permissions(cluster)
        )
        groups, (queues, dead), transactions = await asyncio.gather(
            self._collect_groups(), self._collect_queues(), self._collect_transactions(facts)
        )
        behind = {each.topic for group in groups for each in group.partitions if each.lag_records}
        described = await self.request_each("topic", sorted(behind), self.admin.describe_topic)
        held = await self.request_each(
            "the subscriptions of",
            [each.name for each in queues if each.name.startswith(SNS_PREFIX)],
            partial(find_stalled_subscriptions, self.admin, self._now_ms),
        )
        paused = [each.name for each in queues if each.paused]
        labelled = await self.request_each("queue", paused, self.admin.describe_queue)
        missing_subjects = await self._find_missing_subjects(facts)
        messaging = await self._collect_messaging(facts)
        return replace(
            facts,
            described=described,
            groups=groups,
            queues=[labelled.get(each.name, each) for each in queues],
            dead_letters={k: each for k, each in dead.items() if isinstance(each, int)},
            sqs_dead_letters={k: each for k, each in dead.items() if not isinstance(each, int)},
            held_subscriptions=held,
            principal=principal,
            transactions=transactions,
            missing_subjects=missing_subjects,
            messaging=messaging,
            gaps=tuple(self.gaps),
        )

    async def _collect_groups(self) -> list[GroupDescription]:
        names = [each.name for each in await self.request("groups", self.admin.list_groups) or ()]
        return list((await self.request_each("group", names, self.admin.describe_group)).values())

    async def _collect_transactions(self, facts: ClusterFacts) -> Sequence[TransactionListing]:
        if all(each.topic != TRANSACTIONS_TOPIC for each in facts.replicas):
            return ()  # The cluster has never had any, and its nodes may not know the call.
        return await self.request("transactions", self.admin.list_transactions) or ()

    async def _collect_messaging(self, facts: ClusterFacts) -> MessagingFacts:
        if all(each.topic != MESSAGING_TOPIC for each in facts.replicas):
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
        connected = connections.items if connections else ()
        found = MessagingFacts(usage, exchanges or (), queues or (), bindings or (), connected)
        if facts.cluster is None or facts.cluster.cluster_version < VERSION_WITH_MQTT:
            return found
        mqtt, full = await asyncio.gather(
            self.request("MQTT's totals", self.admin.describe_mqtt),
            self.request("MQTT sessions", partial(self.admin.list_mqtt_sessions, only_full=True)),
        )
        return replace(found, mqtt=mqtt, full_sessions=full or ())

    async def _find_missing_subjects(self, facts: ClusterFacts) -> list[tuple[str, str]]:
        validated = {
            f"{name}-{part}": (name, part)
            for name, part in await self._find_schema_validations(facts)
        }
        listed = await self.request("subjects", self.admin.list_subjects) if validated else None
        if listed is None:
            return []
        # The list also omits the subjects that the user may not describe, so ask about the rest.
        unlisted = sorted(validated.keys() - {each.subject for each in listed})
        missing = await self.request_each("subject", unlisted, self._has_no_versions)
        return [validated[subject] for subject, is_missing in missing.items() if is_missing]

    async def _find_schema_validations(self, facts: ClusterFacts) -> list[tuple[str, str]]:
        """Return (topic, "key") or (topic, "value") wherever a topic validates against a schema."""
        modes = {
            each.name: {"key": each.key_schema_validation, "value": each.value_schema_validation}
            for each in facts.topics
            if not is_internal(each.name)
        }
        unknown = [name for name in modes if not modes[name]["key"]]  # An older node listed them.
        described = await self.request_each("topic", unknown, self.admin.describe_topic)
        for name, topic in described.items():
            config = {each.key: each.value for each in topic.config}
            modes[name] = {
                part: config.get(f"{part}.schema.validation", "") for part in modes[name]
            }
        return [
            (name, part)
            for name, parts in modes.items()
            for part, mode in parts.items()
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
        names = [each.name for each in queues if each.totals.dead_letters]
        return queues, await self.request_each(
            DEAD_LETTERS_SUBJECT, names, self._count_dead_letters
        )

    async def _count_dead_letters(self, queue: str) -> int | SqsDeadLetterQueue:
        """Return a queue's number of dead letters, or its SQS dead-letter queue if it uses one."""
        count = partial(self.admin.redrive_dead_letters, limit=DEAD_LETTERS_MAX, validate_only=True)
        return await find_sqs_dead_letter_queue(self.admin, queue) or await count(queue)

    async def _check_permissions(self, cluster: ClusterDescription | None) -> str:
        """Return the user's principal, and add to `gaps` if the user may not describe everything.

        Listings silently omit what a user may not see, so no other request would reveal that.
        """
        me = await self.request("the user's permissions", self.admin.who_am_i)
        if me is None or not me.principal.startswith(USER_PREFIX):
            return ""
        own = {me.principal, f"{USER_PREFIX}*", *(ROLE_PREFIX + role for role in me.roles)}
        for kind, subject in (
            (ResourceType.TOPIC, "some topics"),
            (ResourceType.GROUP, "some groups and queues"),
        ):
            check = partial(self.admin.check_access, kind)
            if (
                cluster is None
                or (decisions := await self.request("the user's permissions", check)) is None
            ):
                continue
            allowed = [
                each.allowed
                for each in decisions
                if each.principal in own and each.operation is Operation.DESCRIBE
            ]
            if not (allowed and all(allowed)):
                detail = f"{me.principal} may not describe every {kind.name.lower()}"
                self.gaps.append(FailedSurveyRequest(subject, RequestFailureCause.RIGHTS, detail))
        return me.principal
