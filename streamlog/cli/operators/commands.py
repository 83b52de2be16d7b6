"""Declares the `partition`, `node` and `cluster` commands and their examples."""

from __future__ import annotations

from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.operators import cluster, controllers, moves, nodes, recovery
from streamlog.cli.operators.replace import replace_node
from streamlog.cli.operators.restart_check import restart_check
from streamlog.cli.operators.status import show_cluster_status

PARTITION = CommandGroup(
    "partition",
    "Move partitions between nodes, or force their recovery.",
    CliCommand(
        "move",
        moves.move_partitions,
        "streamlog partition move rides/0:4,2,3 --dry-run",
        "streamlog partition move rides/0:4,2,3 rides/1:2,4,3",
        "streamlog partition move --file plan.json --no-wait",
        "streamlog cluster rebalance -o json | streamlog partition move --file -",
    ),
    CliCommand(
        "moves",
        moves.list_moves,
        "streamlog partition moves",
        "streamlog partition moves --watch",
        "streamlog partition moves -o json",
    ),
    CliCommand(
        "force-recover",
        recovery.force_recover_partition,
        "streamlog partition force-recover orders 3 --node 10.0.0.3:9092 --dry-run",
        "streamlog partition force-recover orders 3 --node 10.0.0.3:9092",
        "streamlog partition force-recover orders 3 --node 10.0.0.3:9092 --yes --confirm orders/3",
    ),
)

NODE = CommandGroup(
    "node",
    "List, drain, replace and remove nodes.",
    CliCommand(
        "list",
        cluster.list_nodes,
        "streamlog node list",
        "streamlog node list --size",
        "streamlog node list -o json",
    ),
    CliCommand(
        "maintenance",
        nodes.set_maintenance,
        "streamlog node maintenance 3 on",
        "streamlog node maintenance 3 on --dry-run",
        "streamlog node maintenance 3 off",
        "streamlog node maintenance host-3 on",
    ),
    CliCommand(
        "restart-check",
        restart_check,
        "streamlog node restart-check 3",
        "streamlog node restart-check 3 --timeout 300",
        "streamlog node restart-check 3 -o json",
    ),
    CliCommand(
        "drain",
        nodes.drain_node,
        "streamlog node drain 3 --dry-run",
        "streamlog node drain 3",
        "streamlog node drain host-3",
        "streamlog node drain 3 --replacement 4 --no-wait",
    ),
    CliCommand("undrain", nodes.undrain_node, "streamlog node undrain 3"),
    CliCommand(
        "remove", nodes.remove_node, "streamlog node remove 3 --dry-run", "streamlog node remove 3"
    ),
    CliCommand(
        "replace",
        replace_node,
        "streamlog node replace 3 --with 4 --dry-run",
        "streamlog node replace 3 --with 4",
        "streamlog node replace 3 --with 4 --yes --timeout 3600",
    ),
)

CLUSTER = CommandGroup(
    "cluster",
    "Inspect, rebalance and administer the cluster.",
    CliCommand(
        "status",
        show_cluster_status,
        "streamlog cluster status",
        "streamlog cluster status -b 10.0.0.1:9092,10.0.0.2:9092 -o json",
    ),
    CliCommand(
        "nodes",
        cluster.list_nodes,
        "streamlog cluster nodes",
        "streamlog cluster nodes --size",
        "streamlog cluster nodes -o json",
    ),
    CliCommand(
        "partitions",
        cluster.list_partitions,
        "streamlog cluster partitions",
        "streamlog cluster partitions --leaderless -o json",
    ),
    CliCommand(
        "rebalance",
        moves.rebalance,
        "streamlog cluster rebalance",
        "streamlog cluster rebalance --yes",
        "streamlog cluster rebalance --yes --moves 10 --no-wait",
        "streamlog cluster rebalance -o json",
    ),
    CliCommand(
        "controllers",
        controllers.list_or_set_controllers,
        "streamlog cluster controllers",
        "streamlog cluster controllers 1 2 3 --dry-run",
        "streamlog cluster controllers 1 2 4",
    ),
    CliCommand(
        "raise-version",
        cluster.raise_version,
        "streamlog cluster raise-version --dry-run",
        "streamlog cluster raise-version",
    ),
    CliCommand(
        "force-recover",
        recovery.force_recover_cluster,
        "streamlog cluster force-recover --node 10.0.0.3:9092 --dry-run",
        "streamlog cluster force-recover --node 10.0.0.3:9092",
    ),
)
