"""Serves MessagingService, with which operators manage the messaging core.

- `service` composes the methods.
- `changes` declares and deletes exchanges, queues and bindings, as a client's session does.
- `listings` reads the catalog, and `problems` finds the definitions that cannot work.
- `local` reports the connections and the queues of this node, and `nodes` asks any node for its report.
- `messages` publishes and takes single messages.
- `mqtt` serves MqttService, for the hub's sessions and retained messages.
- `pages` cuts lists into pages.
"""
