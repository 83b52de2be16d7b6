"""The operators' commands, which manage nodes, partition placement and controllers.

- `commands` declares the `partition`, `node` and `cluster` commands.
- `status` shows the cluster's health. `cluster` lists nodes and partitions, and raises the version.
- `nodes` drains and removes nodes, and starts or ends their maintenance. `replace` replaces a node.
- `restart_check` checks whether a node can be stopped safely.
- `controllers` lists or changes the controllers.
- `moves` moves and rebalances replicas, and `assignments` parses the requested placement.
- `recovery` forces the recovery of a partition or of the metadata.
- `node_port` connects to the peer port with a node's certificate.
- `replicas` fetches the replicas' sizes, and `waiting` waits until the cluster completes a change.
"""
