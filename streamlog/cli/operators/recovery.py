"""The `streamlog partition force-recover` and `streamlog cluster force-recover` commands.

They let one surviving replica continue alone after its Raft group has lost its majority for good.
The user must confirm twice: by answering yes, and by typing the name of the partition or the id of
the cluster that may lose data. The commands refuse to run while another replica may have more
committed records, unless `--pass-over` names its node.
"""

from __future__ import annotations

import sys
from collections.abc import Collection
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, Any

import typer

from streamlog.cli.completion import TopicArgument
from streamlog.cli.confirm import confirm, prompt_for_line
from streamlog.cli.options import ID_MAX, DryRunFlag, YesFlag, number_argument, number_option
from streamlog.cli.output import OutputFormat, OutputOption, echo, print_result
from streamlog.cli.remote import new_admin_client, run_command
from streamlog.cli.target import TargetCluster, parse_addresses
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.tools.operations.trackers import join_node_ids

if TYPE_CHECKING:
    from streamlog.client import Recovery
    from streamlog.client.operate.survivors import SurvivorComparison

NodeOption = Annotated[
    str,
    typer.Option(
        metavar="HOST:PORT",
        help="The node whose replica continues. Choose the highest last term, and among those "
        "the highest end offset.",
    ),
]
PassOverOption = Annotated[
    list[int] | None,
    number_option(
        "--pass-over",
        high=ID_MAX,
        metavar="NODE",
        meaning="Abandon the replica on this node even though it is better or its node objects; "
        "may be repeated.",
    ),
]


def force_recover_partition(
    target: TargetCluster,
    topic: TopicArgument,
    partition: Annotated[
        int, number_argument("PARTITION", low=0, high=ID_MAX, meaning="The partition number.")
    ],
    node: NodeOption,
    dry_run: DryRunFlag = False,
    yes: YesFlag = False,
    consent: Annotated[
        str | None,
        typer.Option(
            "--confirm",
            metavar="TOPIC/PARTITION",
            help="Give the second confirmation without a prompt, by repeating the partition.",
        ),
    ] = None,
    pass_over: PassOverOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Recover a partition that lost its majority for good.

    This is the last resort, so bring the other nodes back if you can. The chosen replica keeps its
    data and continues alone. Records that only the lost replicas had are lost, including
    acknowledged ones, and there is no way to find out which. A lost replica that comes back is
    ignored.

    Choose the surviving replica with the highest last term, and among those the highest end offset.
    --dry-run asks all nodes and lists the replicas, best first. The command is refused while the
    node can reach a majority, or while a better replica answers.

    A cluster that requires authentication accepts this command only from a node. Add
    --node-certs-dir with the certs.dir of any node.
    """
    _force_recover(target, (topic, partition), node, dry_run, yes, consent, pass_over or (), output)


def force_recover_cluster(
    target: TargetCluster,
    node: NodeOption,
    dry_run: DryRunFlag = False,
    yes: YesFlag = False,
    consent: Annotated[
        str | None,
        typer.Option(
            "--confirm",
            metavar="CLUSTER-ID",
            help="Give the second confirmation without a prompt, by naming the cluster's id.",
        ),
    ] = None,
    pass_over: PassOverOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Recover metadata that lost its majority for good.

    This is the last resort for the metadata: topics, nodes and the placement of partitions. The
    chosen controller keeps its data and continues alone. Changes that only the lost controllers had
    are lost. A controller accepts this command even while it waits for the others at startup.

    Choose the surviving controller with the highest last term, and among those the highest end
    offset. --dry-run asks all nodes and lists the controllers, best first. The command is refused
    while a better one answers. Afterwards, recover partitions one by one with 'streamlog partition
    force-recover'.

    A cluster that requires authentication accepts this command only from a node. Add
    --node-certs-dir with the certs.dir of any node.
    """
    _force_recover(target, None, node, dry_run, yes, consent, pass_over or (), output)


def _force_recover(
    target: TargetCluster,
    partition: tuple[str, int] | None,
    node: str,
    dry_run: bool,
    yes: bool,
    consent: str | None,
    passed_over_node_ids: Collection[int],
    output: OutputFormat,
) -> None:
    """Plan a recovery, show the plan, ask for both confirmations, and run it.

    If `partition` is None, the metadata is recovered. Raises CommandFailed or typer.Abort.
    """
    target = replace(target, addresses=parse_addresses(node, "--node"), source="--node")
    if len(target.addresses) != 1:
        raise CommandFailed("--node takes exactly one address", EXIT_USAGE)
    address = target.addresses[0]

    async def work() -> None:
        from streamlog.client.operate.survivors import find_survivors

        async with new_admin_client(target) as admin:

            async def ask(node: str, consent: str | None = None) -> Recovery:
                data_loss_consent = consent or ""
                dry_run = consent is None
                if partition is None:
                    return await admin.force_recover_cluster(
                        node, accept_data_loss=data_loss_consent, dry_run=dry_run
                    )
                return await admin.force_recover(
                    node, *partition, accept_data_loss=data_loss_consent, dry_run=dry_run
                )

            planned_recovery = await ask(address)
            survivors = await find_survivors(planned_recovery, address, ask)
            confirmation_name = (
                "/".join(map(str, partition)) if partition else planned_recovery.cluster_id
            )
            recovery_target_label = confirmation_name if partition else "the metadata"
            if dry_run:
                _print_result(
                    recovery_target_label, confirmation_name, planned_recovery, survivors, output
                )
                return
            if consent is not None and consent != confirmation_name:
                raise CommandFailed(
                    f"--confirm is {consent!r}, and must be {confirmation_name!r}", EXIT_USAGE
                )
            _refuse_if_better_replica(survivors, passed_over_node_ids)
            if not yes or consent is None:
                echo(
                    "\n".join(
                        _recovery_summary_lines(recovery_target_label, planned_recovery, survivors)
                    ),
                    err=True,
                )
            node_id = planned_recovery.survivor.node_id
            await confirm(
                f"continue with node {node_id} alone, and lose the data that only the others had?",
                yes=yes,
            )
            if consent is None:
                await _confirm_by_typing_name(confirmation_name)
            _print_result(
                recovery_target_label,
                confirmation_name,
                await ask(address, confirmation_name),
                survivors,
                output,
            )
            next_step = (
                "replace the lost replicas: streamlog partition move "
                f"{confirmation_name}:{node_id},NODE,NODE --force"
                if partition
                else f"replace the lost controllers: streamlog cluster controllers {node_id} "
                "NODE NODE"
            )
            echo(f"next: {next_step}", err=True)

    run_command(work(), target)


async def _confirm_by_typing_name(confirmation_name: str) -> None:
    """Make the user type `confirmation_name`, as the second confirmation of a forced recovery.

    Raises CommandFailed if there is no terminal, and typer.Abort if the user types another name.
    """
    warning = "acknowledged data may be lost forever"
    if not sys.stdin.isatty():
        raise CommandFailed(
            f"{warning}. There is no terminal to confirm at, so this needs --confirm {confirmation_name} too",
            EXIT_USAGE,
        )
    if (
        await prompt_for_line(f"{warning}: type {confirmation_name} to continue:")
        != confirmation_name
    ):
        raise typer.Abort


def _refuse_if_better_replica(
    survivors: SurvivorComparison, passed_over_node_ids: Collection[int]
) -> None:
    """Raise CommandFailed if another replica may have committed records that the chosen replica lacks.

    Replicas on the nodes that `--pass-over` names are ignored.
    """
    unsafe_to_discard = survivors.replicas_unsafe_to_discard(passed_over_node_ids)
    if not unsafe_to_discard:
        return
    chosen_replica, (best_replica, _) = survivors.chosen, unsafe_to_discard[0]
    objections = "; ".join(
        f"the replica on node {replica.node_id} has {replica}, {objection}"
        for replica, objection in unsafe_to_discard
    )
    pass_over_options = " ".join(
        f"--pass-over {replica.node_id}" for replica, _ in unsafe_to_discard
    )
    advice = (
        f"use the best replica: --node {best_replica.address}"
        if best_replica.position > chosen_replica.position and not best_replica.objection
        else "resolve that first"
    )
    raise CommandFailed(
        f"the replica on node {chosen_replica.node_id} has {chosen_replica}; {objections}. Committed records "
        f"that still exist may be lost, so {advice}. To proceed anyway, add {pass_over_options}"
    )


def _recovery_summary_lines(
    recovery_target_label: str, recovery: Recovery, survivors: SurvivorComparison
) -> list[str]:
    """Return the lines that say which offsets a recovery keeps and loses, and which replicas remain."""
    survivor = recovery.survivor
    verb = "goes" if recovery.forced else "would go"
    end_offset = recovery.end_offset
    committed_end = recovery.committed_end_offset
    reported_committed_end = recovery.heard_committed_end_offset
    lines = [
        f"{recovery_target_label} {verb} on with replica {survivor.replica_id} on node {survivor.node_id} alone",
        f"kept: offsets {recovery.start_offset} to {end_offset} (exclusive), last term {recovery.end_term}",
    ]
    if committed_end < end_offset:
        lines.append(
            f"of it known to be committed: below {committed_end}; the rest may never have been"
            " acknowledged"
        )
    if reported_committed_end > end_offset:
        lines.append(
            f"gone for certain: committed offsets {end_offset} to {reported_committed_end} (exclusive)"
        )
    lines.append(f"may be gone: everything from offset {end_offset} on; how much, nobody knows")
    lines += [
        f"left behind: replica {member.replica_id} on node {member.node_id},"
        f" {'alive' if member.live else 'dead'}"
        for member in recovery.left_behind
    ]
    if survivors.others:
        lines.append("replicas that are left, best first:")
        for replica in survivors.replicas_best_first():
            note = (
                "chosen"
                if replica is survivors.chosen
                else survivors.reason_not_to_discard(replica)
            )
            lines.append(f"  node {replica.node_id}: {replica}" + (f" ({note})" if note else ""))
    lines += [
        f"of no use: the replica on node {node}: {reason}"
        for node, reason in survivors.unusable_nodes
    ]
    if survivors.silent_node_ids:
        lines.append(
            f"not compared, because they did not answer: nodes {join_node_ids(survivors.silent_node_ids)}"
        )
    return lines


def _print_result(
    recovery_target_label: str,
    confirmation_name: str,
    recovery: Recovery,
    survivors: SurvivorComparison,
    output: OutputFormat,
) -> None:
    lost_offset_count = recovery.heard_committed_end_offset - recovery.end_offset
    json_result: dict[str, Any] = {
        "name": confirmation_name,
        "forced": recovery.forced,
        "group": recovery.group_id,
        "node": recovery.survivor.node_id,
        "term": recovery.term,
        "start": recovery.start_offset,
        "end": recovery.end_offset,
        "end_term": recovery.end_term,
        "known_committed": recovery.committed_end_offset,
        "gone_for_certain": max(0, lost_offset_count),
        "left_behind": [
            {"node": member.node_id, "replica": member.replica_id, "live": member.live}
            for member in recovery.left_behind
        ],
        "replicas": [
            {
                "node": replica.node_id,
                "address": replica.address,
                "end_term": replica.end_term,
                "end": replica.end_offset,
                "chosen": replica is survivors.chosen,
                "objection": survivors.reason_not_to_discard(replica) or None,
            }
            for replica in survivors.replicas_best_first()
        ],
        "silent": list(survivors.silent_node_ids),
    }
    print_result(
        "\n".join(_recovery_summary_lines(recovery_target_label, recovery, survivors)),
        json_result,
        output,
    )
