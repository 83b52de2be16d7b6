"""These modules are the clients' side of one connection of each protocol.

`client` has what they share. They use the nodes' own codecs wherever those can read a node's
output, because the suites with real clients test the encodings.
"""
