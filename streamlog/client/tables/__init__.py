"""Tables, which are local views of compacted topics.

- `table` has the public `Table`, which decides when its contents must be checked against the topic.
- `reader` follows the topic, and finds out when it has reached the end.
- `contents` keeps the latest value of each key.
- `watch` passes the changes to the application.
"""
