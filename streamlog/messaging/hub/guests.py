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
from streamlog.messaging.hub.rows import Session
from streamlog.messaging.hub.uplink import Uplinks
from streamlog.messaging.v1 import hub_pb2 as pb

REVIEW_S: Final = 0.5
QUESTIONS_PER_S: Final = 1_000


async def review_guests(uplinks: Uplinks, hub: Hub) -> None:
    """Keep asking whether the sessions of disconnected guests still exist, and end the other guests."""
    asked, guests = set[Session](), hub.state.guests

    def answered(guest: Session, result: pb.Result) -> None:
        asked.remove(guest)
        if not result.existed:
            hub.ended_guests[guest] = None

    while True:
        await hub.changes.until(lambda: guests)
        away = [each for each in guests if not each.member and each not in asked]
        for each in away:
            name = {"vhost": each.vhost, "user": each.user, "client_id": each.client_id}
            if home := uplinks.directory.home_of(**name):
                asked.add(each)
                question = pb.Operation(find={**name, "guest_key": each.guest_key})
                uplinks[home].tell(question, partial(answered, each))
        await asyncio.sleep(REVIEW_S + len(away) / QUESTIONS_PER_S)
