"""Tables, which are local views of compacted topics.

`reader` follows the topic and finds out when it has reached the end. `contents` keeps the latest
value of each key, and `watch` passes the changes to the application. `table` joins them, and decides
when the contents must be checked against the topic.
"""
