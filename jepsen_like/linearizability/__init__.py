"""This package checks whether the operations on each key are linearizable.

They are if each can be placed at one moment between its call and its return. The search uses
porcupine (github.com/anishathalye/porcupine), in the small Go program `search/`. `operations`
defines its input, `search` runs it, and `python -m jepsen_like.linearizability` checks a file.
`clients` records operations on a real cluster.
"""
