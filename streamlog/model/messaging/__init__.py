"""Defines the vocabulary of the messaging core, without I/O.

- `values` has the typed values of headers, and `envelope` stores a message's metadata in a record.
- `json_properties` converts that metadata to and from JSON.
- `entries` has virtual hosts, exchanges, queues and bindings, and `names` their naming rules.
- `arguments` validates the arguments of declarations.
- `features` says which cluster version a declaration needs.
- `deaths` adds the headers that say why a message was dead-lettered.
- `conditions` compiles the filters of a binding, with `selectors` for JMS and `sql_filters` for
  Service Bus.
- `addresses` parses the destinations of STOMP and AMQP 1.0.
- `entities` maps the entities of Service Bus to queues and exchanges.
- `mqtt_topics` converts between MQTT's topics and routing keys, and `globs` matches Redis's patterns.
"""
