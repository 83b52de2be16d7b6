"""The `streamlog mqtt` commands.

- `commands` declares the commands.
- `sessions` and `retained` list, describe and delete sessions and retained messages.
- `bindings` connects MQTT topics to streamlog's topics.
"""
