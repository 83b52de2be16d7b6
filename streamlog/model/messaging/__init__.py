"""Defines the vocabulary of the messaging core, without I/O.

- `values` has the typed values of headers, and `envelope` stores a message's metadata in a record.
- `entries` has virtual hosts, exchanges, queues and bindings, and `names` their naming rules.
- `arguments` validates the arguments of declarations.
- `deaths` adds the headers that say why a message was dead-lettered.
"""
