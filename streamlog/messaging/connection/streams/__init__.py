"""Presents topics as streams, which are logs of entries with ids and fields, as Redis has them.

| module | what it does |
|---|---|
| `names` | Converts between the key of a stream and the name of its topic. |
| `part` | Appends the entries of a commit. |
| `reading` | Collects the entries of one reply, and waits for new ones. |
| `streams` | Gives a session its streams, under its permissions and quotas. |
| `groups` | Manages and describes consumer groups, which are native queues. |
| `group_reading` | Takes, claims and waits for the entries of consumer groups. |

`streamlog.messaging.transport.stream` reads and writes the topics.
"""
