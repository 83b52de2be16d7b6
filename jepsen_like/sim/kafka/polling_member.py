"""This member uses Kafka's consumer protocol (KIP-848).

Its heartbeats carry only the fields that changed, or all fields after a failure.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from jepsen_like.sim.clients.group_member import PATTERN, TOPIC
from jepsen_like.sim.kafka.member import KafkaMember
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages.consumer_group_heartbeat import (
    ConsumerGroupHeartbeatRequest,
    TopicPartitions,
)


class PollingMember(KafkaMember):
    """This member may take several heartbeats to apply an assignment, and keeps the old one until
    then.
    """

    _said: Mapping[str, object] = {}
    _target: tuple[int, ...] = ()

    async def _take_part(self) -> None:
        self.member_id = self._tap.process
        if self._client.rng.random() < 0.6:
            await self._give_up([number for number in self.held if number not in self._target])
            self._own(self._target)
        owned = TopicPartitions(self._client.topic_id, sorted(self.held))
        fields: dict[str, Any] = {
            "rebalance_timeout_ms": self._temper.rebalance_ms,
            "subscribed_topic_names": [] if self._by_pattern else [TOPIC],
            "subscribed_topic_regex": PATTERN if self._by_pattern else "",
            "topic_partitions": [owned] if self.held else [],
        }
        changed = {name: value for name, value in fields.items() if self._said.get(name) != value}
        answer = await self._heartbeat(self._epoch, **changed)
        fenced = ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_MEMBER_EPOCH
        # A real member exits while its dead predecessor holds the instance id, and is restarted.
        code = self._code(answer, *fenced, ErrorCode.UNRELEASED_INSTANCE_ID)
        self._said = {} if code else fields
        if code in fenced:
            self._epoch, self._target = 0, ()
            await self._give_up(list(self.held))
        elif not code:
            self._epoch = answer.member_epoch
            self._own(self.held)
            if answer.assignment is not None:
                topics = answer.assignment.topic_partitions
                self._target = tuple(number for each in topics for number in each.partitions)

    async def _leave(self) -> None:
        answer = await self._heartbeat(-2 if self._instance_id else -1)
        # If its join was lost, the instance id is still that of its predecessor.
        self._code(answer, ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_INSTANCE_ID)

    async def _heartbeat(self, epoch: int, **fields: Any) -> Any:
        who = self._temper.group, self.member_id, epoch, self._instance_id
        return await self._ask(ConsumerGroupHeartbeatRequest(*who, **fields))
