"""Nodes that came later, and vote on the metadata, find each other after a restart of all: what a
node's own log says of addresses is believed until the metadata says it."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from itertools import permutations
from types import SimpleNamespace

import pytest

from jepsen_like.sim.ports.scheduler import silence
from replication.errors import LogCorrupt
from replication.types import (
    METADATA_GROUP,
    DirectoryId,
    Membership,
    NodeId,
    Position,
    Replica,
    ReplicaId,
)
from streamlog.cluster.metadata.codec import encode_record
from streamlog.cluster.metadata.records import NodeRegistered, NodeRemoved
from streamlog.cluster.metadata.state import BootstrapRecord, MetadataState, Node, initial_state
from streamlog.cluster.remembered_nodes import (
    NodeAddressFromLog,
    controllers_in_local_log,
    read_addresses_from_log,
)
from streamlog.cluster.view import ClusterView
from streamlog.model.settings.node import NodeConfig
from tests.support.fakes.memory_group import MemoryGroup
from tests.support.fakes.memory_log import MemoryCodec, MemoryLog
from tests.support.simulated.node_world import NodeWorld
from tests.support.simulated.store_harness import creation_of, run

CAME_LATER = (4, 5)
ONE, TWO, THREE, FOUR, FIVE = map(NodeId, (1, 2, 3, 4, 5))
BOOTSTRAP_RECORD = BootstrapRecord(
    77, Membership(tuple(Replica(ReplicaId(n), n, DirectoryId(100 + n)) for n in (ONE, TWO, THREE)))
)


@pytest.fixture(params=[10, 10_000], ids=["snapshot", "log"])
def world(request: pytest.FixtureRequest) -> Iterator[NodeWorld]:
    """Five nodes; the first three are configured as controllers. Their metadata is in a snapshot
    mostly, or all in the log."""
    with silence():
        made = NodeWorld(nodes=5, snapshot_records=request.param)
        yield made
        made.dispose()


def vote(world: NodeWorld, *numbers: int) -> None:
    """Let these, and nobody else, vote on the metadata."""
    life = world.node(1).life
    assert life is not None
    operations = world.parts(1).cluster.operations
    wanted = [NodeId(number) for number in numbers]
    world.scheduler.complete(life.loop.create_task(operations.set_controllers(wanted)), 60.0)

    def has_come() -> bool:
        group = world.parts(4).raft.groups[0]  # type: ignore[index]
        voters = {voter.node_id for voter in group.membership.voters}
        return voters == set(numbers) and not group.membership.old_voters

    world.wait(has_come)


@pytest.mark.long
def test_voters_that_are_not_configured_find_each_other(world: NodeWorld) -> None:
    """They are most of the voters; the only configured one stays away. Where they are stands in
    the metadata alone, of which nothing is known to be committed before one of them leads."""
    vote(world, 1, *CAME_LATER)
    for node in world.cluster.nodes.values():
        world.cluster.kill(node, power_cut=True)
    for number in CAME_LATER:
        world.cluster.start(world.node(number))
    world.wait(lambda: all(world.node(number).is_serving for number in CAME_LATER), 10.0)
    for number in CAME_LATER:
        view = world.parts(number).cluster.view
        assert view.address_of(NodeId(9 - number)) == world.node(9 - number).address


def test_nodes_find_each_other_after_all_addresses_have_changed() -> None:
    """Each node has read the old addresses from its log before another one answers."""
    with silence():
        world = NodeWorld(nodes=3)
        moved = {n: f"node{n}:7000" for n in (1, 2, 3)}
        for node in world.cluster.nodes.values():
            world.cluster.kill(node, power_cut=False)
        for source, target in permutations(moved, 2):
            world.fabric.block(f"node{source}", f"node{target}")
        for number, address in moved.items():
            node = world.node(number)
            node.config = replace(
                node.config, bind=address, advertised=address, controllers=tuple(moved.items())
            )
            world.cluster.start(node)
        world.run(30.0)
        world.fabric.unblock_all()
        world.wait(lambda: all(world.parts(n).cluster.view.caught_up.is_set() for n in moved), 30.0)
        view = world.parts(1).cluster.view
        world.wait(lambda: {each.node_id: each.address for each in view.nodes()} == moved)
        world.dispose()


def new_view() -> ClusterView:
    """Of node 1, which knows its configuration and nothing else."""
    configured = ((1, "configured-1:1"), (2, "configured-2:1"), (3, "configured-3:1"))
    return ClusterView(NodeConfig(node_id=1, bind="n1:1", insecure=True, controllers=configured))


def remembered(address: str, known_at: int) -> NodeAddressFromLog:
    return NodeAddressFromLog(address, Position(known_at))


def registered(*node_ids: NodeId) -> MetadataState:
    """The metadata when these nodes have registered."""
    nodes = {
        n: Node(n, f"registered-{n}:1", "", DirectoryId(100 + n), 1, 5, ReplicaId(n), n <= THREE)
        for n in node_ids
    }
    return replace(initial_state(BOOTSTRAP_RECORD), nodes=nodes)


def test_a_remembered_address_goes_first_until_the_metadata_is_as_new() -> None:
    """Before the configured one, and before one that is registered in older metadata; each one
    for itself. Then what is registered counts."""
    view = new_view()
    view.use_addresses_from_log(
        {TWO: remembered("remembered-2:1", 20), FOUR: remembered("remembered-4:1", 10)}
    )

    def addresses() -> list[str | None]:
        return [view.address_of(n) for n in (TWO, THREE, FOUR)]

    assert addresses() == ["remembered-2:1", "configured-3:1", "remembered-4:1"]
    view.update(registered(ONE, TWO, THREE, FOUR), Position(9))
    assert addresses() == ["remembered-2:1", "registered-3:1", "remembered-4:1"]
    view.update(registered(ONE, TWO, THREE, FOUR), Position(10))
    assert addresses() == ["remembered-2:1", "registered-3:1", "registered-4:1"]
    view.update(registered(ONE, TWO, THREE, FOUR), Position(19))
    assert addresses() == ["remembered-2:1", "registered-3:1", "registered-4:1"]
    view.update(registered(ONE, TWO, THREE, FOUR), Position(25))
    assert addresses() == ["registered-2:1", "registered-3:1", "registered-4:1"]


def test_remembered_nodes_are_among_the_others_until_the_metadata_is_as_new() -> None:
    """A registration that was cut away with the log's tail is forgotten when the metadata has come
    to its place, also by a change that is not of nodes; one that was committed stays."""
    view = new_view()
    view.use_addresses_from_log(
        {FOUR: remembered("remembered-4:1", 10), FIVE: remembered("remembered-5:1", 20)}
    )
    assert view.other_nodes() == view.addresses.nodes() == (TWO, THREE, FOUR, FIVE)
    state = registered(ONE, TWO, THREE)
    view.update(state, Position(9))
    assert view.other_nodes() == (TWO, THREE, FOUR, FIVE)
    view.update(replace(state, next_producer_id=1), Position(10))
    assert view.other_nodes() == (TWO, THREE, FIVE)
    assert view.address_of(FOUR) is None
    view.update(registered(ONE, TWO, THREE, FIVE), Position(20))
    assert view.other_nodes() == (TWO, THREE, FIVE)
    assert view.address_of(FIVE) == "registered-5:1"


def test_neither_this_node_nor_a_removed_one_is_among_the_others() -> None:
    """Remembered or not."""
    view = new_view()
    state = replace(registered(ONE, TWO, THREE), removed_nodes=frozenset({FOUR}))
    view.update(state, Position(5))
    view.use_addresses_from_log({n: remembered(f"remembered-{n}:1", 10) for n in (ONE, FOUR, FIVE)})
    assert view.other_nodes() == (TWO, THREE, FIVE)


def test_to_remember_what_is_known_already_changes_nothing() -> None:
    """Where the metadata is applied as far as the log goes, or further, it is what counts; what is
    newer is taken all the same."""
    view = new_view()
    view.update(registered(ONE, TWO, THREE), Position(10))
    view.use_addresses_from_log(
        {TWO: remembered("remembered-2:1", 10), FOUR: remembered("remembered-4:1", 7)}
    )
    assert view.address_of(TWO) == "registered-2:1"
    assert view.address_of(FOUR) is None
    assert view.other_nodes() == (TWO, THREE)
    view.use_addresses_from_log(
        {TWO: remembered("remembered-2:1", 10), FIVE: remembered("remembered-5:1", 11)}
    )
    assert view.address_of(TWO) == "registered-2:1"
    assert view.address_of(FIVE) == "remembered-5:1"
    assert view.other_nodes() == (TWO, THREE, FIVE)


class RottenLog(MemoryLog):
    """It can be read as far as offset 3, an entry at a time."""

    async def read(self, start: Position, end: Position, max_bytes: int) -> bytes:
        if start >= 3:
            raise LogCorrupt(self.creation.group_id, f"offset {start}", "bits flipped")
        return await super().read(start, end, 1)


def metadata_log(*, rotten: bool = False) -> MemoryLog:
    """Nodes 4 and 5 register; 4 comes again elsewhere; then there is a record of another kind."""
    group = MemoryGroup(creation_of(0), ONE)
    if rotten:
        group.log = RottenLog(group.creation)

    def registration(node_id: NodeId, address: str) -> bytes:
        record = NodeRegistered(
            node_id, address, "", DirectoryId(100 + node_id), 1, 5, ReplicaId(node_id)
        )
        return encode_record(record)

    group.lead(1)  # takes offset 0
    group.receive(1, [registration(FOUR, "old-4:1"), registration(FIVE, "n5:1")])
    group.receive(1, [registration(FOUR, "new-4:1")], [encode_record(NodeRemoved(TWO, 1))])
    return group.log


@pytest.mark.parametrize(
    ("begin", "rotten", "found"),
    [
        (0, False, {FOUR: remembered("new-4:1", 4), FIVE: remembered("n5:1", 3)}),
        (3, False, {FOUR: remembered("new-4:1", 4)}),
        (4, False, {}),
        (5, False, {}),
        (0, True, {FOUR: remembered("old-4:1", 2), FIVE: remembered("n5:1", 3)}),
    ],
)
def test_an_address_is_known_behind_the_record_that_names_it(
    begin: int, rotten: bool, found: dict[NodeId, NodeAddressFromLog]
) -> None:
    """Not at the end of the entry or of the log, which may be cut and take long to grow again; of a
    node that registers twice the newer record counts. Damage ends the search."""
    log = metadata_log(rotten=rotten)
    assert run(read_addresses_from_log(log, MemoryCodec(), Position(begin))) == found


def test_remembered_are_the_voters_of_both_configurations() -> None:
    """While the members change, those of before and those to come."""
    group = MemoryGroup(creation_of(0), ONE)
    voters = BOOTSTRAP_RECORD.membership.voters
    group.membership = Membership(voters[1:], voters[:2])
    host = SimpleNamespace(groups={METADATA_GROUP: group})
    assert controllers_in_local_log(host) == (1, 2, 3)
    assert controllers_in_local_log(SimpleNamespace(groups={})) == ()


def test_a_configured_address_is_no_registered_one() -> None:
    """It may be another cluster's: what is said there must not rest on it."""
    view = new_view()
    assert view.address_of(TWO) is not None
    assert not view.addresses.is_self_registered(TWO)
    view.use_addresses_from_log({TWO: remembered("remembered-2:1", 10)})
    assert view.addresses.is_self_registered(TWO)
    view.update(registered(ONE, THREE), Position(5))
    assert view.addresses.is_self_registered(TWO)
    view.update(registered(ONE, THREE), Position(10))
    assert not view.addresses.is_self_registered(TWO)
    assert view.addresses.is_self_registered(THREE)


def test_a_configured_address_is_tried_only_until_the_node_has_registered() -> None:
    view = new_view()
    assert view.addresses.fallback_address_of(TWO) is None  # It is the first choice.
    view.update(registered(ONE, TWO, FOUR), Position(5))
    assert view.addresses.fallback_address_of(TWO) == "configured-2:1"
    assert view.addresses.fallback_address_of(FOUR) is None
    view.caught_up.set()
    assert view.addresses.fallback_address_of(TWO) is None
