"""Ends the guests at the central hub whose sessions have ended at their homes.

A guest of a persistent session does not expire by itself, so it can never end too early. The central
hub asks the home hub about each guest without a connection, which covers every way in which a session
can end.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Final

from streamlog.messaging.hub.leader import Hub
from streamlog.messaging.hub.rows import HubSession
from streamlog.messaging.transport.hub_client import HubClients
from streamlog.messaging.v1 import hub_pb2 as pb

CHECK_INTERVAL_S: Final = 0.5
CHECKS_PER_S: Final = 1_000


async def expire_guest_sessions(hub_clients: HubClients, hub: Hub) -> None:
    """Keep ending the guest sessions whose main MQTT sessions no longer exist.

    A guest session holds, at the central hub, the shared subscriptions of a client whose main session
    is at another hub. That hub is asked regularly about each guest that has no connection.
    """
    awaiting_answer = set[HubSession]()
    guests = hub.state.guests

    def answered(guest: HubSession, result: pb.Result) -> None:
        awaiting_answer.remove(guest)
        if not result.existed:
            hub.ended_guests[guest] = None

    while True:
        await hub.changes.wait_until(lambda: guests)
        away = [each for each in guests if not each.member and each not in awaiting_answer]
        for each in away:
            name = {"vhost": each.vhost, "user": each.user, "client_id": each.client_id}
            if home := hub_clients.directory.home_hub_of(**name):
                awaiting_answer.add(each)
                question = pb.Operation(find={**name, "guest_key": each.guest_key})
                hub_clients[home].submit(question, partial(answered, each))
        await asyncio.sleep(CHECK_INTERVAL_S + len(away) / CHECKS_PER_S)
