"""Declares the `partition`, `node` and `cluster` commands and their examples."""

from __future__ import annotations

from streamlog.cli.command import Command, Group
from streamlog.cli.operators import cluster, controllers, moves, nodes, recovery
from streamlog.cli.operators.replace import replace
from streamlog.cli.operators.restart_check import restart_check
from streamlog.cli.operators.status import status

PARTITION = Group(
    "partition",
    "Move partitions between nodes, or force their recovery.",
    Command(
        "move",
        moves.move,
        "streamlog partition move rides/0:4,2,3 --dry-run",
        "streamlog partition move rides/0:4,2,3 rides/1:2,4,3",
        "streamlog partition move --file plan.json --no-wait",
        "streamlog cluster rebalance -o json | streamlog partition move --file -",
    ),
    Command(
        "moves",
        moves.moves,
        "streamlog partition moves",
        "streamlog partition moves --watch",
        "streamlog partition moves -o json",
    ),
    Command(
        "force-recover",
        recovery.force_partition,
        "streamlog partition force-recover orders 3 --node 10.0.0.3:9092 --dry-run",
        "streamlog partition force-recover orders 3 --node 10.0.0.3:9092",
        "streamlog partition force-recover orders 3 --node 10.0.0.3:9092 --yes --confirm orders/3",
    ),
)

NODE = Group(
    "node",
    "List, drain, replace and remove nodes.",
    Command(
        "list",
        cluster.nodes,
        "streamlog node list",
        "streamlog node list --size",
        "streamlog node list -o json",
    ),
    Command(
        "maintenance",
        nodes.maintenance,
        "streamlog node maintenance 3 on",
        "streamlog node maintenance 3 on --dry-run",
        "streamlog node maintenance 3 off",
        "streamlog node maintenance host-3 on",
    ),
    Command(
        "restart-check",
        restart_check,
        "streamlog node restart-check 3",
        "streamlog node restart-check 3 --timeout 300",
        "streamlog node restart-check 3 -o json",
    ),
    Command(
        "drain",
        nodes.drain,
        "streamlog node drain 3 --dry-run",
        "streamlog node drain 3",
        "streamlog node drain host-3",
        "streamlog node drain 3 --replacement 4 --no-wait",
    ),
    Command("undrain", nodes.undrain, "streamlog node undrain 3"),
    Command("remove", nodes.remove, "streamlog node remove 3 --dry-run", "streamlog node remove 3"),
    Command(
        "replace",
        replace,
        "streamlog node replace 3 --with 4 --dry-run",
        "streamlog node replace 3 --with 4",
        "streamlog node replace 3 --with 4 --yes --timeout 3600",
    ),
)

CLUSTER = Group(
    "cluster",
    "Inspect, rebalance and administer the cluster.",
    Command(
        "status",
        status,
        "streamlog cluster status",
        "streamlog cluster status -b 10.0.0.1:9092,10.0.0.2:9092 -o json",
    ),
    Command(
        "nodes",
        cluster.nodes,
        "streamlog cluster nodes",
        "streamlog cluster nodes --size",
        "streamlog cluster nodes -o json",
    ),
    Command(
        "partitions",
        cluster.partitions,
        "streamlog cluster partitions",
        "streamlog cluster partitions --leaderless -o json",
    ),
    Command(
        "rebalance",
        moves.rebalance,
        "streamlog cluster rebalance",
        "streamlog cluster rebalance --yes",
        "streamlog cluster rebalance --yes --moves 10 --no-wait",
        "streamlog cluster rebalance -o json",
    ),
    Command(
        "controllers",
        controllers.controllers,
        "streamlog cluster controllers",
        "streamlog cluster controllers 1 2 3 --dry-run",
        "streamlog cluster controllers 1 2 4",
    ),
    Command(
        "raise-version",
        cluster.raise_version,
        "streamlog cluster raise-version --dry-run",
        "streamlog cluster raise-version",
    ),
    Command(
        "force-recover",
        recovery.force_cluster,
        "streamlog cluster force-recover --node 10.0.0.3:9092 --dry-run",
        "streamlog cluster force-recover --node 10.0.0.3:9092",
    ),
)
