"""This member uses Kafka's classic group protocol, and gives up all partitions before it rejoins."""

from __future__ import annotations

from jepsen_like.sim.clients.group_member import TOPIC
from jepsen_like.sim.kafka.member import OUTDATED, KafkaMember
from streamlog.protocols.kafka.codec import decode, encode
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages.consumer_protocol_assignment import (
    ConsumerProtocolAssignment,
    TopicPartition,
)
from streamlog.protocols.kafka.messages.consumer_protocol_subscription import (
    ConsumerProtocolSubscription,
)
from streamlog.protocols.kafka.messages.heartbeat import HeartbeatRequest
from streamlog.protocols.kafka.messages.join_group import (
    JoinGroupRequest,
    JoinGroupRequestProtocol,
    JoinGroupResponse,
)
from streamlog.protocols.kafka.messages.leave_group import LeaveGroupRequest, MemberIdentity
from streamlog.protocols.kafka.messages.sync_group import (
    SyncGroupRequest,
    SyncGroupRequestAssignment,
)


class ClassicMember(KafkaMember):
    """A classic member rebalances eagerly.

    As the leader it assigns at random, so that two assignments of one generation would differ.
    """

    _joined_with = b""
    """The subscription of the last successful join. It is empty while the member has to join."""

    async def _take_part(self) -> None:
        user_data = bytes([self._by_pattern, len(self._client.leaders)])
        subscription = encode(ConsumerProtocolSubscription([TOPIC], user_data), 0, bytes(2))
        if subscription == self._joined_with:
            answer = await self._ask(HeartbeatRequest(*self._caller()))
            if self._outcome(answer) not in OUTDATED:
                return
        await self._give_up(list(self.held))
        self._joined_with = subscription if await self._join(subscription) else b""

    async def _join(self, subscription: bytes) -> bool:
        temper, wait_s = self._temper, self._temper.rebalance_ms / 1000
        request = JoinGroupRequest(
            temper.group,
            temper.session_ms,
            temper.rebalance_ms,
            self.member_id,
            self._instance_id,
            "consumer",
            [JoinGroupRequestProtocol("random", subscription)],
        )
        joined = await self._ask(request, wait_s)
        if (code := self._outcome(joined)) in (ErrorCode.NONE, ErrorCode.MEMBER_ID_REQUIRED):
            self.member_id, self._epoch = joined.member_id, joined.generation_id
        if code:
            return False
        sync = SyncGroupRequest(*self._caller(), "consumer", "random", self._assign(joined))
        if self._outcome(synced := await self._ask(sync, wait_s)):
            return False
        (mine,) = decode(ConsumerProtocolAssignment, 0, synced.assignment, 2).assigned_partitions
        self._own(mine.partitions)
        return True

    def _assign(self, joined: JoinGroupResponse) -> list[SyncGroupRequestAssignment]:
        if joined.leader != self.member_id or joined.skip_assignment:
            return []
        owners = self._client.rng.choices(joined.members, k=len(self._client.leaders))
        assignments = []
        for member in joined.members:
            its = TopicPartition(TOPIC, [n for n, owner in enumerate(owners) if owner is member])
            encoded = encode(ConsumerProtocolAssignment([its]), 0, bytes(2))
            assignments.append(SyncGroupRequestAssignment(member.member_id, encoded))
        return assignments

    async def _leave(self) -> None:
        if not self._instance_id:
            members = [MemberIdentity(self.member_id)]
            self._outcome(await self._ask(LeaveGroupRequest(self._temper.group, members=members)))

    def _caller(self) -> tuple[str, int, str, str | None]:
        return self._temper.group, self._epoch, self.member_id, self._instance_id

    def _outcome(self, answer: object) -> int:
        code = self._code(answer, *OUTDATED, ErrorCode.MEMBER_ID_REQUIRED)
        if code == ErrorCode.UNKNOWN_MEMBER_ID:
            self.member_id = ""
        return code
