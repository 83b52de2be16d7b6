"""The storm injects faults and certificate changes into a secured cluster of real nodes.

The `access` workload runs meanwhile.
"""
