"""This package measures how soon a consumer group reads again after a change of its members.

| module | what it does |
|---|---|
| `reading` | It decides from the members' reports when all partitions are read again. |
| `members` | It controls the processes in which members run. |
| `changes` | It has a member arrive, leave, die or freeze, and measures each change. |
| `platform`, `kafka` | They adapt streamlog's client and Kafka's. |
| `measure` | It runs one consumer group on a cluster of either system. |
"""
