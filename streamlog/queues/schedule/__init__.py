"""Implements scheduled messages, which wait in `__schedules` until they are due (ADR 38).

A message is first pending, then part of a round, and then sent. A "round" is the batch of due
messages that is being appended to one topic. A message can be cancelled until it enters a round.
A round is committed with its own producer epoch before it is sent, so a later coordinator can send
it again without storing duplicates.

A message belongs to the user who scheduled it. It enters a round only while that owner may write to
the topic. Until then it is held: it stays pending, and the messages of other owners pass it.

- `service` accepts calls on any node and forwards them to the topic's coordinator.
- `coordinator` runs one `sender` per topic, which appends the due messages.
- `decisions` turns calls and the passing of time into changes, and `state` applies them.
- `holds` finds the messages whose owners lack permission.
"""
