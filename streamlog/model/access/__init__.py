"""Defines users, ACLs and permission checks as values and pure functions.

Nodes and clients share this package. docs/explanation/security-model.md explains the model.
"""
