"""Ends the guest sessions at the central hub whose main MQTT sessions have ended.

A guest session holds the shared subscriptions of a client whose main session is at another hub. The
guest of a persistent session does not expire by itself, so it can never end too early. Instead, the
central hub asks the main session's hub about each guest that has no connection. That covers every
way in which a session can end. The guest of any other session ends with its connection.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Final

from streamlog.messaging.hub.leader import Hub
from streamlog.messaging.hub.rows import HubSession
from streamlog.messaging.transport.hub_client import HubClients
from streamlog.messaging.transport.hub_directory import CENTRAL_HUB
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

    while hub.number == CENTRAL_HUB:
        await hub.changes.wait_until(lambda: guests)
        offline_guests = [
            guest for guest in guests if not guest.member and guest not in awaiting_answer
        ]
        for offline_guest in offline_guests:
            session_identity = {
                "vhost": offline_guest.vhost,
                "user": offline_guest.user,
                "client_id": offline_guest.client_id,
            }
            if home_hub := hub_clients.directory.home_hub_of(**session_identity):
                awaiting_answer.add(offline_guest)
                find_operation = pb.Operation(
                    find={**session_identity, "guest_key": offline_guest.guest_key}
                )
                hub_clients[home_hub].submit(find_operation, partial(answered, offline_guest))
        await asyncio.sleep(CHECK_INTERVAL_S + len(offline_guests) / CHECKS_PER_S)
