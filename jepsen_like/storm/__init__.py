"""Faults and certificate changes on a closed cluster of real nodes, under the load of `access`."""
