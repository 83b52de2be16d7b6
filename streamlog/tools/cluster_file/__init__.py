"""Implements `streamlog apply` and `streamlog dump`, which keep a cluster's configuration in a file.

`layout` defines what such a file describes, and reads that from a cluster. `yaml_values` and
`parsing` read it from a file, and `writing` produces the file. `plan` compares two layouts, with
the help of `topics`, `queues` and `access`, and returns the steps that `changes` defines.

The commands store nothing. Each run compares the file with the cluster again, so an interrupted run
can be repeated.
"""
