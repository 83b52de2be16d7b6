"""Building blocks that the request handlers of every service and protocol share.

They turn internal errors into clients' errors, bound the memory held for clients, run the two
halves of a stream, and page through lists. Nothing here knows about partitions.
"""
