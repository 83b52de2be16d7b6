"""Follows changes of a cluster's nodes, replaces a node, and checks whether one may stop."""
