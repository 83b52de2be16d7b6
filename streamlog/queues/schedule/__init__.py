"""Scheduled messages: records that wait in `__schedules` until they are due (ADR 38).

    any node: service ─▶ the topic's coordinator ─▶ decisions ─▶ state
                                  └─ sender ─▶ the topic

A message is pending, then in a round, then sent; or it is cancelled before its round. A round is committed
with a producer epoch of its own before it is sent, so whoever finds one may send it again.

A message belongs to the user who scheduled it. It enters a round only while that owner may write to
the topic. Until then it is held: it stays pending, and the messages of other owners pass it.
"""
