"""The registry under races, failovers, restarts and upgrades, on whole nodes in virtual time."""

import asyncio
from random import Random

import pytest

from jepsen_like.sim.ports.scheduler import silence
from replication.ports import CallFailed, ComputeWorker
from streamlog import schemas
from streamlog.client import Acl, ClientError, Operation, ResourceType, SubjectVersion
from streamlog.cluster import membership_rules
from streamlog.cluster.calls import failure_reason_of
from streamlog.coordinators.internal_topic import InternalTopic
from streamlog.model.cluster_version import VERSION_WITH_SCHEMA_REGISTRY
from streamlog.registry import decisions, service
from streamlog.registry.coordinator import RegistryCoordinator
from streamlog.registry.state import RegistryMachine
from streamlog.v1 import schema_service_pb2 as pb
from tests.support.avro_schemas import BREAKING, FIRST, MONEY, PRICED, SECOND, record
from tests.support.simulated.client_world import ClientWorld, simulated
from tests.support.tiers import tiered

THREE = {"nodes": 3, "snapshot_records": 10}


class SlowWorker(ComputeWorker):
    """Takes 100 ms for each job, and counts the jobs that run at once."""

    running = most = 0

    async def run(self, work):
        self.running += 1
        self.most = max(self.most, self.running)
        try:
            await asyncio.sleep(0.1)
            return work()
        finally:
            self.running -= 1


def slow_down(world):
    worker = world.parts(1).registry.parser._worker = SlowWorker()
    return worker


def replicas(world):
    """The coordinator of each node that serves, by node."""
    serving = [node.node_id for node in world.cluster.running() if node.is_serving]
    return {n: each for n in serving for each in world.parts(n).registry.coordinators()}


def leader(world):
    world.wait(lambda: any(each.is_leading for each in replicas(world).values()))
    return world.node(next(n for n, each in replicas(world).items() if each.is_leading))


async def outcome(call):
    try:
        return await call
    except ClientError as error:
        return "unknown" if error.indefinite else error.reason


@simulated
async def test_a_node_that_has_not_heard_of_the_registry_does_not_answer_as_if_it_were_empty(
    world, monkeypatch
):
    await world.admin.register_schema("a", FIRST)
    lags, known = [None], vars(InternalTopic)["known_topic"].fget

    def lagging(topic):
        return lags.pop() if lags and topic.name == "__schemas" else known(topic)

    monkeypatch.setattr(InternalTopic, "known_topic", property(lagging))
    assert await world.admin.list_subjects() == [SubjectVersion("a", 1, 1)]
    assert not lags


@simulated
async def test_of_two_schemas_that_conflict_with_each_other_one_is_admitted(world):
    await world.admin.register_schema("a", FIRST)
    worker = slow_down(world)
    rivals = [("a", record("id:long", f"x:{kind}=")) for kind in ("string", "long")]
    others = [(name, record(name=name)) for name in "bcd"]
    calls = (outcome(world.admin.register_schema(*each)) for each in rivals + others)
    results = await asyncio.gather(*calls)
    assert results.count("INCOMPATIBLE_SCHEMA") == 1
    assert sorted(r.schema_id for r in results if isinstance(r, SubjectVersion)) == [2, 3, 4, 5]
    assert worker.most == 1


@pytest.mark.parametrize("change", ["level", "version", "reference", "mode"])
def test_a_check_is_repeated_if_its_basis_changes_meanwhile(world, change):
    admin, required = world.admin, record("id:long", "note:string")
    schema, meanwhile, reason = {
        "level": (required, {"compatibility": "FULL_TRANSITIVE"}, "INCOMPATIBLE_SCHEMA"),
        "version": (required, None, "INCOMPATIBLE_SCHEMA"),
        "reference": (record("id:long", uses=[("Money", "money", 1)]), None, "INVALID_SCHEMA"),
        "mode": (required, {"mode": "READONLY"}, "WRONG_SUBJECT_MODE"),
    }[change]

    async def race():
        for each in (("a", FIRST), ("a", SECOND), ("money", MONEY)):
            await admin.register_schema(*each)
        slow_down(world)
        registering = asyncio.ensure_future(outcome(admin.register_schema("a", schema)))
        await asyncio.sleep(0.05)
        if meanwhile:
            await admin.alter_subject_config(**meanwhile)
        else:
            await admin.delete_subject("a" if change == "version" else "money", version="latest")
        return await registering

    assert world.complete(race()) == reason


@simulated
async def test_calls_beyond_the_limit_wait_in_the_client(world, monkeypatch):
    worker = slow_down(world)
    monkeypatch.setattr(service, "CALL_OVERHEAD_BYTES", service.CALLS_BYTES_MAX // 2 + 1)
    client = world.client(as_node=True, security=None).admin()
    await asyncio.gather(*(client.register_schema(n, record(name=n)) for n in "ab"))
    assert world.calls["RegisterSchema"] > 2
    assert worker.running == 0


@simulated
async def test_an_open_outcome_is_not_reported_as_a_refusal(world, monkeypatch):
    """The first attempt is stored but times out, and its repetition finds the subject read-only."""
    admin, execute = world.admin, RegistryCoordinator.execute

    async def lose_answer(self, command):
        monkeypatch.undo()
        await execute(self, command)
        raise TimeoutError

    await admin.register_schema("a", FIRST)
    monkeypatch.setattr(RegistryCoordinator, "execute", lose_answer)
    assert await outcome(admin.delete_subject("a", version="latest")) == "unknown"
    assert await outcome(admin.list_subject_versions("a")) == "UNKNOWN_SUBJECT"

    async def lose_answer_and_undo(self, command):
        monkeypatch.undo()
        await execute(self, command)
        request = pb.DeleteSubjectVersionsRequest(subject="a")
        await execute(self, lambda state: decisions.decide_deletion(request, state, may_see=bool))
        frozen = pb.AlterSubjectConfigRequest(subject="*", set={"mode": 2})
        await execute(self, lambda state: decisions.decide_config_change(frozen, "", state))
        raise TimeoutError

    monkeypatch.setattr(RegistryCoordinator, "execute", lose_answer_and_undo)
    assert await outcome(admin.register_schema("a", SECOND)) == "unknown"


@pytest.mark.parametrize("world", [THREE], indirect=True)
@pytest.mark.parametrize("seed", tiered(range(8), quick=1))
def test_acknowledged_versions_survive_power_cuts_of_leaders(world, seed):
    """Writers race with schemas that often conflict, through all nodes, while leaders are killed."""
    random, admin, acknowledged, stop = Random(seed), world.admin, [], []
    world.complete(admin.alter_subject_config(compatibility="BACKWARD_TRANSITIVE"))

    async def write():
        while not stop:
            kinds = (random.choice(["long=", "string="]) for _ in range(2))
            schema = record(
                *(f"f{n}:{k}" for n, k in zip(random.sample(range(9), 2), kinds, strict=True))
            )
            result = await outcome(admin.register_schema(random.choice("ab"), schema))
            if isinstance(result, SubjectVersion):
                acknowledged.append((result, schema))
                # The next call goes to another node, which must know the id.
                assert await outcome(admin.get_schema(result.schema_id)) != "UNKNOWN_SCHEMA"
            await asyncio.sleep(random.random() / 4)

    writers = [world.loop.create_task(write()) for _ in range(4)]
    for _ in range(2):
        world.run(random.uniform(0.5, 1))
        world.cluster.kill(node := leader(world), power_cut=True)
        leader(world)
        world.run(0.5)
        world.cluster.start(node)
        world.wait(lambda node=node: node.is_serving)
    stop.append(True)

    async def verify():
        await asyncio.gather(*writers)
        ids = {}
        for version, schema in acknowledged:
            found = await admin.find_schema(version.subject, schema)
            assert (found.version, found.schema_id) == (version.version, version.schema_id)
            assert ids.setdefault(version.schema_id, schema) == schema
        for subject in "ab":
            earlier = []
            for each in await admin.list_subject_versions(subject):
                new = schemas.parse("AVRO", (await admin.get_schema(each.schema_id)).text)
                level = schemas.Compatibility.BACKWARD_TRANSITIVE
                assert schemas.incompatibilities(level, new, earlier) == []
                earlier.append(new)
        assert len(ids) > 5

    world.complete(verify())
    world.run(2)
    snapshots = [RegistryMachine().snapshot(each.state) for each in replicas(world).values()]
    assert snapshots == snapshots[:1] * 3


@pytest.mark.parametrize("world", [THREE], indirect=True)
def test_a_leader_that_is_cut_off_answers_no_read(world):
    """It cannot know whether the others have elected a leader and registered the id since."""
    world.complete(world.admin.register_schema("a", FIRST))
    token, cut_off = world.complete(world.admin.create_api_key("admin")).token, leader(world)
    hosts = [node.address.rpartition(":")[0] for node in world.cluster.nodes.values()]
    own = hosts.pop(cut_off.node_id - 1)
    for other in hosts:
        world.fabric.block(own, other)
        world.fabric.block(other, own)
    path, request = f"/{service.SERVICE}/GetSchema", pb.GetSchemaRequest(schema_id=2)
    call = world.channel(cut_off.node_id).unary(
        path, request.SerializeToString(), 60_000, authorization=f"Bearer {token}"
    )
    with pytest.raises(CallFailed) as failed:
        world.complete(call)
    assert failure_reason_of(failed.value) == "LEADER_NOT_AVAILABLE"
    world.fabric.unblock_all()


@pytest.mark.parametrize("world", [{"snapshot_records": 10}], indirect=True)
def test_a_restart_from_a_snapshot_restores_everything_without_parsing(world, monkeypatch):
    admin = world.admin

    async def fill():
        for each in (("money", MONEY), ("a", PRICED), ("gone", BREAKING)):
            await admin.register_schema(*each)
        await admin.delete_subject("gone")
        await admin.delete_subject("gone", permanent=True)
        for level in ("FULL", "NONE") * 10:
            await admin.alter_subject_config("a", compatibility=level)

    world.complete(fill())
    assert replicas(world)[1]._runtime._applied._snapshot_end > 0
    with monkeypatch.context() as patch:
        patch.delattr(schemas, "parse")
        world.cluster.kill(world.node(1), power_cut=True)
        world.cluster.start(world.node(1))
        leader(world)
        assert world.complete(admin.get_subject_config("a")).compatibility == "NONE"
        assert world.complete(outcome(admin.delete_subject("money"))) == "SCHEMA_REFERENCED"
    assert world.complete(admin.register_schema("b", FIRST)).schema_id == 4


@pytest.mark.parametrize("world", [THREE], indirect=True)
@pytest.mark.long
def test_snapshots_are_made_and_read_on_the_worker_while_replicas_come_and_go(world, monkeypatch):
    jobs, run = [], ComputeWorker.run

    async def slowly(self, work):
        name = getattr(getattr(work, "func", None), "__qualname__", "")
        if name.startswith("RegistryMachine") and self is nodes_worker:
            jobs.append(name)
            await asyncio.sleep(0.3)
        return await run(self, work)

    async def change(times):
        for level in ("FULL", "NONE") * times:
            await world.admin.alter_subject_config("a", compatibility=level)

    nodes_worker = world.parts(1).registry.parser._worker  # All simulated nodes share it.
    monkeypatch.setattr(ComputeWorker, "run", slowly)
    world.complete(change(6))
    away = next(node for node in map(world.node, (2, 3)) if node is not leader(world))
    world.cluster.kill(away, power_cut=True)
    world.complete(change(12))
    world.cluster.start(away)
    world.complete(world.admin.register_schema("a", FIRST))
    world.wait(lambda: [len(each.state.schemas) for each in replicas(world).values()] == [1] * 3)
    assert set(jobs) == {"RegistryMachine.snapshot", "RegistryMachine.restore"}


def test_nothing_new_is_stored_until_the_cluster_version_is_raised(monkeypatch):
    monkeypatch.setattr(membership_rules, "NEWEST_VERSION", VERSION_WITH_SCHEMA_REGISTRY - 1)
    acl = Acl("User:alice", Operation.READ, ResourceType.SUBJECT, "a")

    async def upgrade(admin):
        for call in (admin.list_subjects(), admin.alter_access(put=[acl])):
            with pytest.raises(
                ClientError, match=f"need cluster version {VERSION_WITH_SCHEMA_REGISTRY}"
            ):
                await call
        assert "__schemas" not in [each.name for each in await admin.list_topics()]
        await admin.raise_cluster_version()
        await admin.alter_access(put=[acl])
        await admin.register_schema("a", FIRST)

    with silence():
        world = ClientWorld()
        world.complete(upgrade(world.admin))
        world.dispose()
