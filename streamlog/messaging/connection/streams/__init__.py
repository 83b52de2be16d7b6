"""Presents topics as Redis streams, which are logs of entries with ids and fields.

| module | what it does |
|---|---|
| `names` | Converts between the key of a stream and the name of its topic. |
| `part` | Appends the entries that a Redis transaction adds to a stream. |
| `reading` | Collects the entries of one reply, and waits for new ones. |
| `streams` | Finds, creates and changes streams, under the user's permissions and quotas. |
| `groups` | Manages and describes consumer groups, which are native queues. |
| `group_reading` | Takes, claims and waits for the entries of consumer groups. |

`streamlog.messaging.transport.stream` reads and writes the topics.
"""
