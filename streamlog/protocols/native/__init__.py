"""The native gRPC API, with one folder or module for each service.

Consumer groups and queues keep their services in their own packages, and `api` composes them all.
"""
